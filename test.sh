#!/usr/bin/env bash
# Builds the tests and runs them side by side. See tests/README.md.
#
#   ./test.sh                          the tests of the main promises, none of which depends on speed
#   ./test.sh --all                    everything; --rest runs only what the first command leaves out
#   ./test.sh --landing                the part of --rest that must pass before a change lands
#   ./test.sh --test cluster join::    the tests of one suite or crate whose names contain a text
#   ./test.sh show:: --no-capture      one at a time, with their output
set -euo pipefail
cd "$(dirname "$0")"

export PROPTEST_RNG_SEED="${KEYWARD_SEED:-1}"

# The runner needs Linux, and so do the suites that start clusters.
if [ "$(uname)" != Linux ]; then
    case "$*" in
    "") set -- --lib --test cli ;;
    --all) set -- ;;
    esac
    echo "The test runner needs Linux; running: cargo test --no-fail-fast $*" >&2
    exec cargo test --no-fail-fast "$@"
fi

. .ci/cache.sh
[ ! -f "$KEYWARD_CACHE/env" ] || . "$KEYWARD_CACHE/env"

[[ " $* " != *" --benchmarks "* ]] || export KEYWARD_LONG=1

# Most tests start servers, and would mainly wait for their flushes. The long mode measures, so it uses the disk.
if [ -z "${TMPDIR:-}${KEYWARD_LONG:-}" ] && [ -w /dev/shm ] && ! grep -q ' /dev/shm .*noexec' /proc/mounts &&
    [ "$(df -Pk /dev/shm | awk 'NR == 2 { print $4 }')" -gt $((6 << 20)) ]; then
    export TMPDIR=/dev/shm
fi

# `cargo run` has no --workspace, so it would build the runner's dependencies again with other features.
runner="$(cargo build --profile test --workspace --bin keyward-test-runner --message-format=json-render-diagnostics |
    sed -n 's/.*"executable":"\([^"]*\)".*/\1/p')"
exec "$runner" "$@"
