name: Cache the build
description: Restores Cargo's downloads and the compiled third-party libraries, and saves them after the job.

inputs:
  build:
    description: The kind of build. Jobs that compile the same libraries share a name, because a repository's cache is small.
    required: true

runs:
  using: composite
  steps:
    # The key also has the system, the compiler and Cargo.lock. Our own crates are left out, because a checkout gives their
    # files new times, and Cargo compiles them again anyway.
    - uses: Swatinem/rust-cache@v2
      with:
        shared-key: ${{ inputs.build }}
        cache-on-failure: true
    # That action prunes the files in target that Cargo did not make. A pruned Python environment cannot be used.
    - shell: bash
      run: rm -rf target/tools
