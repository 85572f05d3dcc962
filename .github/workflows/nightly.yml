# Runs the stages of a tier in parallel: see docs/internals/test-tiers.md.
name: Nightly
on:
  schedule:
    - cron: 17 2 * * 1-6
    # The release tier, so that its stages do not break unnoticed between two releases.
    - cron: 17 2 * * 0
  workflow_dispatch:
    inputs:
      tier:
        description: The tier to run
        type: choice
        options: [nightly, release]
permissions:
  contents: read
env:
  TIER: ${{ inputs.tier || (github.event.schedule == '17 2 * * 0' && 'release' || 'nightly') }}
jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      stages: ${{ steps.list.outputs.stages }}
    steps:
      - uses: actions/checkout@v4
      - id: list
        run: |
          names=$(.ci/nightly --tier "$TIER" --names)
          echo "stages=$(jq --raw-input . <<<"$names" | jq --slurp --compact-output)" >>"$GITHUB_OUTPUT"
  build:
    runs-on: ubuntu-24.04
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
      - run: cargo build --release --locked
      - uses: actions/upload-artifact@v4
        with:
          name: tenure
          path: |
            target/release/tenure
            target/release/tenure-workbench
          retention-days: 1
  stage:
    needs: [list, build]
    strategy:
      fail-fast: false
      matrix:
        stage: ${{ fromJSON(needs.list.outputs.stages) }}
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95-bookworm
      # Some stages mount file systems, or create network namespaces.
      options: --init --privileged
    timeout-minutes: 350
    env:
      ADVISORIES: 1
      PREBUILT: 1
    steps:
      - uses: actions/checkout@v4
        with:
          # The stage `upgrade` builds an earlier commit.
          fetch-depth: 0
      - uses: ./.github/actions/toolchains
      - uses: actions/download-artifact@v4
        with:
          name: tenure
          path: target/release
      # An artifact does not keep its permissions.
      - run: chmod +x target/release/tenure target/release/tenure-workbench
      - run: .ci/nightly --tier "$TIER" ${{ matrix.stage }}
