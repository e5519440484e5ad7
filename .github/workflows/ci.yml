name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-26.04
    # Three times the time in docs/internals/testing.md. Downloads and an empty cache of Go add to that time.
    timeout-minutes: 75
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
      - run: sudo --preserve-env env "PATH=$PATH" .ci/run

  # docs/install.md calls these platforms untested. Change that once this job has passed on them.
  other-platforms:
    strategy:
      fail-fast: false
      matrix:
        system: [ubuntu-26.04-arm, macos-15]
        python: ["3.14", "3.15"]
    runs-on: ${{ matrix.system }}
    timeout-minutes: 30
    env:
      CC: "false"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      # The demo also passes without Kubo. The last line shows that the real archive was downloaded and works.
      - shell: bash
        run: |
          make run | tee "$RUNNER_TEMP/demo.log"
          grep -q "files are equal to the originals" "$RUNNER_TEMP/demo.log"
      - run: make test
