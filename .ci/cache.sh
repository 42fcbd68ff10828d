# shellcheck shell=bash
# Sets KEYWARD_CACHE, the directory outside the clone for everything that is slow to download or build.
KEYWARD_CACHE="$(realpath -m "${KEYWARD_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/keyward-build}")"
export KEYWARD_CACHE
