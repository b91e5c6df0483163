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
    steps:
      - uses: actions/checkout@v7
        with:
          # The release before this one is built from its commit.
          fetch-depth: 0
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      # rustup is on the runner, and installs what rust-toolchain.toml names.
      - uses: actions/cache@v6
        with:
          path: |
            ~/.cache/consulcluster
            ~/.cargo/registry
          key: kube-${{ runner.os }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'rust-toolchain.toml', 'tests/kube/versions.sh') }}
      - run: sudo apt-get update && sudo apt-get install --yes lua5.1
      - run: .ci/run test-kube
        env:
          PROVIDER: kind

  # The README's commands for Kubernetes, as a reader runs them. The runner has Docker, kind, kubectl and rustup.
  readme:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - name: Run the README's first block for Kubernetes
        run: |
          awk '/^```sh kubernetes$/ { found = 1; next } found && /^```/ { exit } found' README.md >"$RUNNER_TEMP/readme.sh"
          grep '^make kind' "$RUNNER_TEMP/readme.sh"
          bash -euxo pipefail "$RUNNER_TEMP/readme.sh"
      - if: failure()
        run: kubectl describe consulclusters,pods --all-namespaces
