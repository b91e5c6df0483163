# Publishes a release when a tag such as v1.2.3 is pushed: images, chart and files, all with their provenance. How to make one:
# deploy/release/README.md. Actions are pinned by commit, because a tag can be moved.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
env:
  TAG: ${{ github.ref_name }}
  # In a private repository, attestations need GitHub Enterprise Cloud, and fail without it.
  ATTEST: ${{ github.event.repository.visibility == 'public' }}
defaults:
  run:
    shell: bash
jobs:
  names:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      registry: ${{ steps.names.outputs.registry }}
      version: ${{ steps.names.outputs.version }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - id: names
        run: |
          version=$(deploy/release/version "$TAG")
          echo "version=$version" >>"$GITHUB_OUTPUT"
          # Names of images have small letters.
          echo "registry=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}" >>"$GITHUB_OUTPUT"

  # Every job that publishes comes after this one.
  tests:
    needs: names
    uses: ./.github/workflows/test-all.yml

  # The kubectl plugin for both kinds of Macs. The runner has Apple silicon.
  plugin:
    needs: names
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - run: deploy/release/plugin
      - run: target/plugin/arm64/kubectl-consulcluster --version
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: plugin
          path: target/plugin
          if-no-files-found: error

  files:
    needs: [names, plugin]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          name: plugin
          path: target/plugin
      - uses: actions/setup-python@6d4fd22b20465ccc0f7354476588e8df7c9ca0e0 # v7.1.0
        with:
          python-version-file: .python-version
      - run: make release
        env:
          REGISTRY: ${{ needs.names.outputs.registry }}
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: dist
          path: target/dist
          if-no-files-found: error

  # Each image is built on a machine of its kind, because it contains the C library of that machine.
  images:
    needs: [names, tests]
    strategy:
      matrix:
        include:
          - architecture: amd64
            runner: ubuntu-24.04
          - architecture: arm64
            runner: ubuntu-24.04-arm
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - run: deploy/release/publish login
        env:
          REGISTRY: ${{ needs.names.outputs.registry }}
          GH_TOKEN: ${{ github.token }}
      - run: make push-images
        env:
          REGISTRY: ${{ needs.names.outputs.registry }}
          IMAGE_TAG: ${{ needs.names.outputs.version }}-${{ matrix.architecture }}

  # One name for the images of both kinds of machines, and the chart that refers to it.
  registry:
    needs: [names, files, images]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: read
      packages: write
      id-token: write
      attestations: write
    env:
      REGISTRY: ${{ needs.names.outputs.registry }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          name: dist
          path: target/dist
      - run: deploy/release/publish login
        env:
          GH_TOKEN: ${{ github.token }}
      - id: digests
        run: deploy/release/publish index >>"$GITHUB_OUTPUT"
      - uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        if: env.ATTEST == 'true'
        with:
          subject-name: ${{ env.REGISTRY }}/agent
          subject-digest: ${{ steps.digests.outputs.agent }}
          push-to-registry: true
          create-storage-record: false
      - uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        if: env.ATTEST == 'true'
        with:
          subject-name: ${{ env.REGISTRY }}/operator
          subject-digest: ${{ steps.digests.outputs.operator }}
          push-to-registry: true
          create-storage-record: false
      - uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        if: env.ATTEST == 'true'
        with:
          subject-name: ${{ env.REGISTRY }}/consul
          subject-digest: ${{ steps.digests.outputs.consul }}
          push-to-registry: true
          create-storage-record: false
      - uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        if: env.ATTEST == 'true'
        with:
          subject-name: ${{ env.REGISTRY }}/charts/consulcluster-operator
          subject-digest: ${{ steps.digests.outputs.chart }}
          push-to-registry: true
          create-storage-record: false

  # Last, so that whatever the page names exists.
  page:
    needs: registry
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          name: dist
          path: target/dist
      - uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        if: env.ATTEST == 'true'
        with:
          subject-path: target/dist/*
      - run: deploy/release/publish page
        env:
          GH_TOKEN: ${{ github.token }}
