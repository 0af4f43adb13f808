# Runs `.ci/run all`, with the stories on Kubernetes and the tests against earlier releases.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  all:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      # The scripts install their tools from Debian, and the image needs programs that were linked with Debian's glibc.
      image: rust:1.95-bookworm
      # The test bed runs kubelets, which make namespaces and cgroups. containerd cannot stack its overlay on that of the
      # container, so the test bed's state is in a volume.
      options: --privileged --init --cgroupns=host --volume /var/lib/testbed
    env:
      K8S_STATE: /var/lib/testbed
      ISTHMUS_SEEDS: 1000
      ISTHMUS_ADMIN_SEEDS: 40
      ISTHMUS_RELEASES: /var/cache/isthmus-releases
    steps:
      - uses: actions/checkout@v5
        with:
          # Earlier releases are built from their commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - name: Restore the binaries of earlier releases
        id: releases
        uses: actions/cache/restore@v4
        with:
          path: ${{ env.ISTHMUS_RELEASES }}
          key: releases-${{ hashFiles('scenarios/tests/releases/data/*/commit') }}
          restore-keys: releases-
      - name: Build the missing binaries of earlier releases
        run: scenarios/tests/releases/binaries build
      # They are saved before the tests, so that a failed test does not discard them.
      - name: Save the binaries of earlier releases
        if: steps.releases.outputs.cache-hit != 'true'
        uses: actions/cache/save@v4
        with:
          path: ${{ env.ISTHMUS_RELEASES }}
          key: ${{ steps.releases.outputs.cache-primary-key }}
      - run: .ci/run all
