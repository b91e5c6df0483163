# What the tests do a few times, many times: simulated clusters, faults on real processes, old bugs put back.
name: soak
on:
  schedule:
    - cron: "23 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  soak:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v7
      # rustup is on the runner, and installs what rust-toolchain.toml names.
      - uses: actions/cache@v6
        with:
          path: |
            ~/.cargo/registry
            target
          key: soak-${{ runner.os }}-${{ hashFiles('Cargo.lock', 'rust-toolchain.toml') }}
      # Faults need namespaces and small file systems of their own, hence root.
      - run: sudo --preserve-env=HOME,PATH env "PATH=$PATH" make soak SEEDS=500 ROUNDS=100
