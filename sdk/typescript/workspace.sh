# shellcheck shell=bash
# Changes to a temporary copy of this folder that has the tools, so that nothing is written to the checkout.
source_directory="$(realpath "$(dirname "${BASH_SOURCE[0]}")")"
modules="$("$source_directory/tools")"
workspace="$(mktemp -d)"
trap 'rm -rf "$workspace"' EXIT
(cd "$source_directory" && cp -r src test examples ./*.json ./*.js .prettierrc.json README.md ../../LICENSE "$workspace")
ln -s "$modules" "$workspace/node_modules"
PATH="$modules/.bin:$PATH"
cd "$workspace" || exit
