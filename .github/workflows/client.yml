# Builds and tries the command for macOS and Windows. The other workflows call this one.
name: Client

on:
  workflow_call:
    inputs:
      profile:
        description: The Cargo profile. Only the archives of `release` are kept.
        type: string
        required: true

permissions:
  contents: read

jobs:
  build:
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-15, macos-15-intel, windows-2025]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    env:
      RUSTUP_TOOLCHAIN: "1.100"
      PYTHONUTF8: "1"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: rustup toolchain install 1.100 --profile minimal --no-self-update
      # What is published is built without a cache; release.yml says why.
      - uses: ./.github/actions/cache
        if: inputs.profile != 'release'
        with:
          build: client
      # On Windows this must not run in Git's bash, whose `link` would hide that of Visual Studio.
      - run: python release/client --profile ${{ inputs.profile }}
      - uses: actions/upload-artifact@v6
        if: inputs.profile == 'release'
        with:
          name: client-${{ matrix.runner }}
          path: dist
          if-no-files-found: error
          compression-level: 0
