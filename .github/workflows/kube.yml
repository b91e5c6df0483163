# The end-to-end tests on kind. On a machine without Docker the same tests run on tests/kube/bare.
name: kube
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
  kind:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        nodes: [1, 3]
    steps:
      - uses: actions/checkout@v4
        with:
          # The release before this one is built from its commit.
          fetch-depth: 0
      - uses: actions/setup-go@v5
        with:
          go-version: stable
          cache-dependency-path: tests/kube/bare/go.sum
      # rustup is on the runner, and installs what rust-toolchain.toml names.
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/registry
            target
          key: kube-${{ runner.os }}-${{ hashFiles('Cargo.lock', 'rust-toolchain.toml') }}
      - run: make test-kube KUBE_NODES=${{ matrix.nodes }}
        env:
          PROVIDER: kind
