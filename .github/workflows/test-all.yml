# All tests, every night and before a release.
name: test-all
on:
  schedule:
    - cron: "23 1 * * *"
  workflow_dispatch:
  workflow_call:
permissions:
  contents: read
jobs:
  test-all:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v6
        with:
          # The release before this one is built from its commit.
          fetch-depth: 0
      # For Consul, Traefik and OpenTofu from conda-forge.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      # Some tests need network namespaces and small file systems of their own, hence root.
      - run: sudo --preserve-env=HOME,PATH env "PATH=$PATH" .ci/run test-all test-containers
