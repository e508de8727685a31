# Builds and tries the files of a release. Publishing them is a manual step.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        include:
          - { files: sources, runner: ubuntu-24.04 }
          - { files: wheels, runner: ubuntu-24.04 }
          - { files: wheels, runner: ubuntu-24.04-arm }
          - { files: wheels, runner: macos-15 }
          - { files: wheels, runner: macos-15-intel }
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.12"
      - run: .ci/release ${{ matrix.files }} "$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.files }}-${{ matrix.runner }}
          path: dist/
