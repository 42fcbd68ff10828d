name: Prepare
description: Adds to Rust's container image what the scripts of .ci expect.
runs:
  using: composite
  steps:
    # A commit, because its owner can move a tag.
    - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
      with:
        init-shell: none
    - shell: bash
      run: |
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        rustup component add clippy rustfmt
