# Builds, tests and publishes the release of a tag vVERSION (docs/development/releases.md). Only the last job may write, and it
# runs no code of the repository or of its dependencies.
# It uses no cache: other workflows can write to caches, and the attestations say that the files come from this commit alone.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    # The programs must run with the glibc of this Debian.
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - name: Check that the tag names the version
        run: |
          version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "The tag is $GITHUB_REF_NAME, but Cargo.toml has version $version. Change the version, and tag that commit." >&2
            exit 1
          fi
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - name: Install the tools
        run: |
          apt-get install -y -qq --no-install-recommends mmdebstrap gcc-aarch64-linux-gnu libc6-dev-arm64-cross \
            nghttp2-client bind9-dnsutils
          rustup component add llvm-tools
          rustup target add aarch64-unknown-linux-gnu
          GOBIN=/usr/local/bin go install helm.sh/helm/v4/cmd/helm@v4.3.1
      - run: release/build --image "ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}"
      - uses: actions/upload-artifact@v6
        with:
          name: dist
          path: dist
          if-no-files-found: error
          compression-level: 0

  client:
    uses: ./.github/workflows/client.yml
    with:
      profile: release

  test:
    needs: build
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          name: dist
          path: dist
      - name: Install the tools
        run: |
          sudo apt-get update -qq
          sudo apt-get install -y -qq --no-install-recommends man-db skopeo
      - run: release/test dist
      - name: Run a mesh from the archive on the oldest systems
        run: |
          mkdir unpacked
          tar -xzf dist/isthmus-*-linux-"$(dpkg --print-architecture)".tar.gz -C unpacked --strip-components=1
          for image in ubuntu:22.04 registry.access.redhat.com/ubi9/ubi-minimal; do
            docker run --rm --init --volume "$PWD/unpacked/bin:/usr/local/bin:ro" "$image" \
              sh -ec 'isthmus-proxy --version; isthmus up --detach; isthmus down'
          done

  publish:
    needs: [test, client]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
      packages: write
      # The attestations are signed with the identity of this workflow, so there is no key to keep.
      id-token: write
      attestations: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/download-artifact@v7
        with:
          path: dist
          merge-multiple: true
      - name: Add the checksums of the archives for macOS and Windows
        working-directory: dist
        run: sha256sum isthmus-*-darwin-* isthmus-*-windows-* >>SHA256SUMS
      - name: Sign the files
        uses: actions/attest-build-provenance@v3
        with:
          subject-path: dist/*
      - name: Push the image
        id: image
        run: |
          version=${GITHUB_REF_NAME#v}
          skopeo login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          skopeo copy --all --preserve-digests --digestfile digest "oci-archive:dist/isthmus-$version-image.oci.tar" \
            "docker://ghcr.io/${GITHUB_REPOSITORY,,}:$version"
          echo "name=ghcr.io/${GITHUB_REPOSITORY,,}" >>"$GITHUB_OUTPUT"
          echo "digest=$(cat digest)" >>"$GITHUB_OUTPUT"
      - name: Sign the image
        uses: actions/attest-build-provenance@v3
        with:
          subject-name: ${{ steps.image.outputs.name }}
          subject-digest: ${{ steps.image.outputs.digest }}
      - name: Push the chart
        run: |
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm push "dist/isthmus-${GITHUB_REF_NAME#v}.tgz" "oci://ghcr.io/${GITHUB_REPOSITORY,,}/charts"
      - name: Create the release
        run: |
          options=(--repo "$GITHUB_REPOSITORY" --verify-tag --generate-notes)
          if [[ $GITHUB_REF_NAME == *-* ]]; then options+=(--prerelease); fi
          gh release create "$GITHUB_REF_NAME" "${options[@]}" dist/*
