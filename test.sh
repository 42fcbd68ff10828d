#!/usr/bin/env bash
# Builds the tests and runs them side by side. See docs/internals/testing.md.
#
#   ./test.sh                          all but the five large suites
#   ./test.sh --all                    everything; --rest runs only what the first command leaves out
#   ./test.sh --test cluster join::    the tests of one suite whose names contain a text
#   ./test.sh show:: --no-capture      one at a time, with their output
set -euo pipefail
cd "$(dirname "$0")"

. .ci/cache.sh
[ ! -f "$KEYWARD_CACHE/env" ] || . "$KEYWARD_CACHE/env"

# Most tests start servers, and would mainly wait for their flushes. The long mode measures, so it uses the disk.
if [ -z "${TMPDIR:-}${KEYWARD_LONG:-}" ] && [ -w /dev/shm ] && ! grep -q ' /dev/shm .*noexec' /proc/mounts &&
    [ "$(df -Pk /dev/shm | awk 'NR == 2 { print $4 }')" -gt $((6 << 20)) ]; then
    export TMPDIR=/dev/shm
fi

# `cargo run` has no --workspace, so it would build the runner's dependencies again with other features.
runner="$(cargo build --profile test --workspace --bin keyward-test-runner --message-format=json-render-diagnostics |
    sed -n 's/.*"executable":"\([^"]*\)".*/\1/p')"
exec "$runner" "$@"
