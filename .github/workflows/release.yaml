name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: "0"
  OTTLA_FAIL_ON_SKIP: "1"

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: make test advisories

  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    needs: test
    permissions:
      contents: write
    env:
      TAG: ${{ github.ref_name }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: make release
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" make test-release
      - run: make draft-release
        env:
          GH_TOKEN: ${{ github.token }}
