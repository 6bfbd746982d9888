name: Test

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

env:
  # The toolchain action would force colors into output that tests parse.
  CARGO_TERM_COLOR: never
  OTTLA_FAIL_ON_SKIP: "1"

jobs:
  linux:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: make test check
      - uses: ./.github/actions/junit
        if: always()
        with:
          name: linux

  system:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - uses: actions/setup-go@v6
        with:
          go-version-file: integration-tests/clients/go/go.mod
          cache: false
      # In a user namespace, even root needs this permission to reach the checkout and the cache.
      - run: chmod o+x "$HOME"
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" make test-system
      - uses: ./.github/actions/junit
        if: always()
        with:
          name: system

  # The rest of `make test` has only been written for Linux.
  macos:
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      # The image's default is OpenSSL 1.1, which lacks options that the TLS tests use.
      - run: echo "$(brew --prefix openssl@3)/bin" >>"$GITHUB_PATH"
      - run: make unit
      - uses: ./.github/actions/junit
        if: always()
        with:
          name: macos

  minimum-rust:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: make check-arm64

  docs:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: make api-docs site check-workflows
