name: Scheduled

on:
  schedule:
    - cron: "17 2 * * 1"
  workflow_dispatch:

permissions:
  contents: read

env:
  # The toolchain action would force colors into output that tests parse.
  CARGO_TERM_COLOR: never
  OTTLA_FAIL_ON_SKIP: "1"

jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: make advisories

  long:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        target: [test-long, sim, differential, test-helm]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The upgrade tests build earlier releases.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - uses: actions/setup-go@v6
        with:
          go-version-file: integration-tests/clients/go/go.mod
          cache: false
      # In a user namespace, even root needs this permission to reach the checkout and the cache.
      - run: chmod o+x "$HOME"
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" make ${{ matrix.target }}
      - uses: ./.github/actions/junit
        if: always()
        with:
          name: ${{ matrix.target }}
