# Runs the gate with more seeds and with earlier releases, and all that the gate leaves out: the suites of .ci/long, every suite
# on Kubernetes, and what depends on other systems.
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
      image: rust:1.95-bookworm
      # Tests make network namespaces, and need an init process that reaps the daemons that they end.
      options: --privileged --init
    env:
      ISTHMUS_SEEDS: 1000
      ISTHMUS_ADMIN_SEEDS: 40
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
      - run: .ci/dashboard firefox

  # These suites judge times or use fixed addresses, so each gets a machine.
  long:
    name: ${{ matrix.suite }}
    strategy:
      fail-fast: false
      matrix:
        suite: [failover, outages, links, spilling, databases, diagnosis, promises, readiness, public-dns, instructions]
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container:
      image: rust:1.95-bookworm
      # Emulated links need network namespaces and TUN devices.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - uses: ./.github/actions/cache
        with:
          build: ${{ matrix.suite == 'instructions' && 'kubernetes' || 'release' }}
      - run: .ci/long ${{ matrix.suite }}

  # Each suite raises clusters of its own, so each gets a machine.
  kubernetes:
    name: ${{ matrix.command }}
    strategy:
      fail-fast: false
      matrix:
        command:
          - ISTHMUS_KUBERNETES=always .ci/kubernetes
          - .ci/kubernetes ambient
          - .ci/kubernetes variants
          - .ci/kubernetes removal
          - .ci/kubernetes istio
          - .ci/kubernetes rollouts
          - .ci/kubernetes issuers
          - .ci/kubernetes dns
          - .ci/kubernetes upgrade
          - .ci/gateway-conformance
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      image: rust:1.95-bookworm
      # The test bed runs kubelets, which make namespaces and cgroups. containerd cannot stack its overlay on that of the
      # container, so the test bed's state is in a volume.
      options: --privileged --init --cgroupns=host --volume /var/lib/testbed
    env:
      K8S_STATE: /var/lib/testbed
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - uses: mamba-org/setup-micromamba@v2
      - uses: ./.github/actions/cache
        with:
          build: kubernetes
      - if: endsWith(matrix.command, 'upgrade')
        uses: ./.github/actions/releases
      - run: ${{ matrix.command }}

  kernels:
    name: .ci/kernels ${{ matrix.platform }}
    strategy:
      fail-fast: false
      matrix:
        platform: ["5.10", "6.1", "6.12", node, arm64]
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      image: rust:1.95-bookworm
      # The disks of the guests are made in a chroot with mounts of its own.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - uses: mamba-org/setup-micromamba@v2
      - uses: ./.github/actions/cache
        with:
          build: ${{ matrix.platform == 'arm64' && 'arm64' || 'release' }}
      - run: .ci/kernels ${{ matrix.platform }}

  # A new advisory fails without any change of ours, so it is no part of .ci/run.
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    container: rust:1.95-bookworm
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
    container: rust:1.95-bookworm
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
      profile: quick
