name: Stage
on:
  workflow_call:
    inputs:
      stage:
        description: An argument of .ci/run.
        required: true
        type: string
permissions:
  contents: read
jobs:
  run:
    runs-on: ${{ vars.KEYWARD_RUNNER || 'ubuntu-24.04' }}
    timeout-minutes: 300
    container:
      image: rust:1.100-bookworm
      # Tests make namespaces and mounts, and keep their files in memory.
      options: --privileged --init --tmpfs /dev/shm:exec,size=8g
    env:
      KEYWARD_CACHE: /var/cache/keyward-build
      STAGE: ${{ inputs.stage }}
      # Go's race detector needs cgo, which is off in the Go of .ci/install.
      CGO_ENABLED: "1"
      CC: gcc
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the previous release is built from the history
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - uses: actions/cache@v5
        with:
          path: ${{ env.KEYWARD_CACHE }}/releases
          # Each stage builds only the releases that it needs, and the first to save a key fixes its content.
          key: releases-${{ inputs.stage }}-${{ runner.arch }}-${{ hashFiles('tests/older-releases.txt') }}
      - run: .ci/run "$STAGE"
      - uses: actions/upload-artifact@v6
        if: failure() || cancelled() # the time limit cancels a job
        with:
          # A second upload with the same name would fail, and the stages of a night are one run.
          name: logs-${{ inputs.stage }}
          path: |
            ${{ env.KEYWARD_CACHE }}/logs
            ${{ env.KEYWARD_CACHE }}/fuzz/findings
