# What .ci/run does, without the tests on Kubernetes, which are in kube.yml, and with those of the image for Docker.
name: ci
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
  # As a reader runs them: an ordinary user, no history and no cache.
  readme:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - run: make demo
      - run: make test

  # `make lint` checks only which of our crates the kubectl plugin links.
  plugin:
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - run: cargo run --locked -p operator-kubectl -- --help

  # Apart from the tests, which must still run when an advisory appears.
  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache: false
      - run: make --keep-going licences advisories workflows

  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          # The release before this one is built from its commit.
          fetch-depth: 0
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache-dependency-path: tests/clients/go/go.sum
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      # rustup is on the runner, and installs what rust-toolchain.toml names.
      - uses: actions/cache@v6
        with:
          path: |
            ~/.cache/consulcluster
            ~/.cargo/registry
          key: ci-${{ runner.os }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'rust-toolchain.toml') }}
      # Some tests need network namespaces and small file systems of their own, hence root.
      - run: sudo --preserve-env=HOME,PATH env "PATH=$PATH" .ci/run lint docs test-local test-containers
