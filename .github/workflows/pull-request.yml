# Checks the format, the lints and the tests of a pull request. nightly.yml runs the rest of .ci/run.
name: Pull request

on: pull_request

permissions:
  contents: read

concurrency:
  group: pull-request-${{ github.ref }}
  cancel-in-progress: true

jobs:
  check:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: Format and lints
            sections: format clippy default-run features rings long-runner python shell workflows links site monitoring dashboard rustdoc dependencies
          # This section runs ./test.sh --all.
          - name: Tests
            sections: tests
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      # The scripts install their tools from Debian.
      image: rust:1.100-bookworm
      # Tests make network namespaces, and need an init process that reaps the daemons that they end.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      # A pull request can read the cache of the nightly gate, which has the libraries for both tests and lints.
      - uses: ./.github/actions/cache
        with:
          build: debug
      - name: Run the sections
        env:
          SECTIONS: ${{ matrix.sections }}
        shell: bash
        run: |
          read -ra sections <<<"$SECTIONS"
          .ci/run "${sections[@]}"

  client:
    uses: ./.github/workflows/client.yml
    with:
      profile: dev
