name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
concurrency: release-${{ github.ref }}
jobs:
  ci:
    uses: ./.github/workflows/ci.yml
  publish:
    needs: ci
    runs-on: ${{ vars.KEYWARD_RUNNER || 'ubuntu-24.04' }}
    timeout-minutes: 180
    permissions:
      contents: write
      packages: write
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    env:
      STORAGE_DRIVER: vfs # buildah cannot use overlays on the container's own overlay
      IMAGE: ${{ vars.KEYWARD_IMAGE }}
    steps:
      - run: ': "${IMAGE:?set the repository variable KEYWARD_IMAGE}"'
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: .ci/release
      - run: deploy/publish target/released "$GITHUB_REF_NAME" "$IMAGE"
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          REGISTRY_USER: ${{ vars.REGISTRY_USER || github.actor }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD || github.token }}
