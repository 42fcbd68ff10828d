#!/usr/bin/env bash
# Runs all tests, then lists those that were skipped and what they need. See docs/internals/testing.md.
#
#   ./test.sh                         everything
#   ./test.sh --test cluster join::   arguments go to the test runner
#
# With cargo-nextest installed, the suites run side by side. Otherwise `cargo test` runs them one after the other.
set -euo pipefail
cd "$(dirname "$0")"

. .ci/cache.sh
[ ! -f "$KEYWARD_CACHE/env" ] || . "$KEYWARD_CACHE/env"
KEYWARD_SKIP_LOG="$(mktemp)"
export KEYWARD_SKIP_LOG
trap 'rm -f "$KEYWARD_SKIP_LOG"' EXIT

status=0
if cargo nextest --version >/dev/null 2>&1; then
    export NEXTEST_TEST_THREADS="${NEXTEST_TEST_THREADS:-$((2 * $(nproc)))}"
    # nextest does not run doc tests.
    [ $# -gt 0 ] || cargo test --workspace --doc --quiet || status=1
    cargo nextest run --workspace "$@" || status=1
else
    cargo test --workspace --no-fail-fast "$@" || status=1
fi
tests/report-skips "$KEYWARD_SKIP_LOG" || status=1
exit "$status"
