# Runs the gate with earlier releases, and all that the gate leaves out: the suites of .ci/long, and what depends on other systems.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  ISTHMUS_RELEASES: /var/cache/isthmus-releases

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      # The scripts install their tools from Debian, and the image needs programs that were linked with Debian's glibc.
      image: rust:1.100-bookworm
      # Tests make network namespaces, and need an init process that reaps the daemons that they end.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          # Earlier releases are built from their commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - uses: ./.github/actions/cache
        with:
          build: debug
      - uses: ./.github/actions/releases
      - run: .ci/run

  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      suites: ${{ steps.list.outputs.suites }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        shell: bash
        run: |
          suites=$(.ci/long --list -o json | jq --compact-output .)
          echo "suites=$suites" >>"$GITHUB_OUTPUT"

  # The suites judge times, use fixed addresses or start clusters, so each gets a machine.
  long:
    name: ${{ matrix.suite.name }}
    needs: list
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(needs.list.outputs.suites) }}
    runs-on: ubuntu-24.04
    # .ci/long ends each suite after its own limit, which is shorter.
    timeout-minutes: 360
    container:
      image: rust:1.100-bookworm
      # Emulated links need network namespaces and TUN devices, and the kubelets of the test bed make cgroups. containerd cannot
      # stack its overlay on that of the container, so the test bed's state is in a volume.
      options: --privileged --init --cgroupns=host --volume /var/lib/testbed
    env:
      K8S_STATE: /var/lib/testbed
      SUITE: ${{ matrix.suite.name }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - if: contains(matrix.suite.needs, 'micromamba')
        uses: mamba-org/setup-micromamba@v2
      - uses: ./.github/actions/cache
        with:
          build: ${{ matrix.suite.build }}
      - if: contains(matrix.suite.needs, 'releases')
        uses: ./.github/actions/releases
      - run: .ci/long --again --verbose "$SUITE"

  # A new advisory fails without any change of ours, so it is no part of .ci/run.
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - shell: bash
        run: |
          . .ci/tools.sh
          tool cargo-deny 0.20.2
          cargo deny check advisories

  lua-on-arm64:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 60
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/cache
        with:
          build: lua
      - run: cargo test --locked --package isthmus-lua

  client:
    uses: ./.github/workflows/client.yml
    with:
      profile: dev
