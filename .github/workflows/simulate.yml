# The long tests, each Python, the lowest dependencies, the downloaded Kubo, other implementations of libp2p, and
# new seeds for all simulations. A failed seed prints the command that replays it.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test-long:
    runs-on: ubuntu-26.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/setup-go@v6
        with:
          go-version-file: tests/support/processes/go/peer/go.mod
          cache-dependency-path: tests/**/go.sum
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      # Root creates the network namespaces of the tests.
      - run: sudo --preserve-env env "PATH=$PATH" .ci/run test-long

  test-versions:
    runs-on: ubuntu-26.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/setup-go@v6
        with:
          go-version-file: tests/support/processes/go/peer/go.mod
          cache-dependency-path: tests/**/go.sum
      # Root creates the network namespaces of the tests.
      - run: sudo --preserve-env env "PATH=$PATH" .ci/run test-versions ARGS="lowest kubo-managed"

  each-python:
    strategy:
      fail-fast: false
      matrix:
        python: ["3.14", "3.15"]
    runs-on: ubuntu-26.04
    timeout-minutes: 45
    env:
      CC: "false"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - run: make test

  install-check:
    runs-on: ubuntu-26.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: make install-check FULL=1

  other-libp2p:
    runs-on: ubuntu-26.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/setup-go@v6
        with:
          go-version-file: tests/system/other_libp2p/go/go.mod
          cache-dependency-path: tests/system/other_libp2p/go/go.sum
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: make other-libp2p

  simulate:
    runs-on: ubuntu-26.04
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: make simulate HOURS=2

  simulate-server:
    runs-on: ubuntu-26.04
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: make simulate-server SEEDS="${GITHUB_RUN_NUMBER}0000-${GITHUB_RUN_NUMBER}9999"

  simulate-founders:
    runs-on: ubuntu-26.04
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: make simulate-founders SEEDS="${GITHUB_RUN_NUMBER}0000-${GITHUB_RUN_NUMBER}2999"

  simulate-content:
    runs-on: ubuntu-26.04
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: make simulate-content SEEDS="${GITHUB_RUN_NUMBER}0000-${GITHUB_RUN_NUMBER}2999"
