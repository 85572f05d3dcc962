# Builds and tests the files of a release. It publishes nothing: see docs/internals/releasing.md.
name: Release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
jobs:
  linux:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95-bookworm
      # The tests boot containers with systemd.
      options: --init --privileged
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@v4
      - name: Check that the tag names the version
        if: github.ref_type == 'tag'
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: ./.github/actions/toolchains
      - run: DIST=target/dist .ci/nightly packages
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: target/dist
          if-no-files-found: error
  crates:
    runs-on: ubuntu-24.04
    container: rust:1.95-bookworm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/toolchains
      - run: .ci/nightly embedding
  macos:
    runs-on: macos-15
    timeout-minutes: 90
    env:
      RUSTUP_TOOLCHAIN: 1.95.0
      # The default is too long for the paths of Unix sockets.
      TMPDIR: /private/tmp
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: |
          ulimit -n 10240
          cargo test --workspace --locked --no-fail-fast
          cargo test --workspace --locked --test end_to_end -- --test-threads 4
