name: Toolchains
description: What the scripts in .ci expect of a Debian machine that has Rust
runs:
  using: composite
  steps:
    - shell: bash
      run: |
        git config --global --add safe.directory "$PWD"
        rustup component add rustfmt clippy
        apt-get update
        apt-get install --yes --no-install-recommends default-jdk-headless maven python3-pip python3-venv strace
    - uses: actions/setup-go@v5
      with:
        go-version-file: tests/go.mod
    - uses: actions/setup-node@v4
      with:
        node-version: 22
    - uses: mamba-org/setup-micromamba@v2
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
