#!/usr/bin/env bash
# Builds the release artefacts for this machine in `target/released`, with their checksums.
# On Linux: the binary, its static copy, the Debian package and the container image; and the client alone, as a static
# binary and an image. On macOS: the binary and the client. On Windows, in Git Bash: the client.
set -euo pipefail
cd "$(dirname "$0")"
target="${CARGO_TARGET_DIR:-target}"
export CARGO_PROFILE_RELEASE_LTO=thin

if [ "$(uname -s)" = Linux ]; then
    # The client comes first, because each build replaces release/keyward.
    deploy/static/build "$target/keyward-client" --release --locked --no-default-features
    deploy/static/build "$target/keyward-static"
    exec deploy/collect "$target/release/keyward" "$target/keyward-static" "$target/keyward-client" "$target/released"
fi

# build NAME PLATFORM OPTION…: builds the program with cargo's options, and releases it as NAME-VERSION-PLATFORM.
names=()
build() {
    cargo build --release --locked -p keyward-cli --bin keyward "${@:3}"
    names+=("$1-$("$target/release/keyward" version -field=version)-$2")
    mkdir -p "$target/released"
    install "$target/release/keyward" "$target/released/${names[${#names[@]} - 1]}"
}

if [ "$(uname -s)" = Darwin ]; then
    build keyward-client "macos-$(uname -m)" --no-default-features
    build keyward "macos-$(uname -m)"
    checksums=(shasum -a 256)
else
    # A plain Windows lacks the C runtime of Visual Studio.
    RUSTFLAGS="${RUSTFLAGS:-} -Ctarget-feature=+crt-static" build keyward-client "windows-$(uname -m).exe" --no-default-features
    checksums=(sha256sum)
fi
cd "$target/released"
# On Windows, each name gets a star, which deploy/publish would take for a part of it.
"${checksums[@]}" "${names[@]}" | sed 's/ [*]/  /' | tee SHA256SUMS
