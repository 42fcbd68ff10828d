name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  # CONTRIBUTING's commands. Their unoptimised build fits the 14 GB of a default runner.
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: rust:1.100.1-bookworm
      options: --privileged --init --tmpfs /dev/shm:exec,size=8g
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      # No `restore-keys`: cargo never removes the builds of earlier versions, so the cache would grow.
      - uses: actions/cache@v5
        with:
          path: |
            /usr/local/cargo/registry
            target
          key: check-1.100.1-${{ runner.arch }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.cargo/config.toml') }}
      - run: cargo fmt --all --check
      - run: cargo clippy --all-targets --locked -- -D warnings
      - run: ./test.sh
      # A checkout gives each file a new time, so only the builds of dependencies can be used again.
      - run: cargo clean --workspace --locked

  all:
    needs: check
    uses: ./.github/workflows/stage.yml
    with:
      stage: full
