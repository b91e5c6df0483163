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
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        parts: [lint docs test simulations, processes, clients, programs, kube-1, kube-2, kube-3, kube-4]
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
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: actions/setup-java@v6
        with:
          distribution: temurin
          java-version: 25
      - name: Install Maven with the runner's older Maven
        run: |
          cd "$RUNNER_TEMP"
          mvn --quiet --batch-mode dependency:copy "-Dartifact=org.apache.maven:apache-maven:$VERSION:tar.gz:bin" -DoutputDirectory=.
          tar -xf "apache-maven-$VERSION-bin.tar.gz"
          echo "$PWD/apache-maven-$VERSION/bin" >>"$GITHUB_PATH"
        env:
          VERSION: 3.10.3
      # For Consul, Traefik and OpenTofu from conda-forge.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      # Some tests need network namespaces and small file systems of their own, hence root.
      - run: sudo --preserve-env=HOME,PATH env "PATH=$PATH" .ci/run test-all "PARTS=${{ matrix.parts }}"

  containers:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - run: make test-containers
