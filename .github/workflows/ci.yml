name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the tests of upgrades run earlier releases
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - uses: mamba-org/setup-micromamba@v2
      # Tests need root for network namespaces and small file systems.
      - run: sudo env "PATH=$PATH" CI=true .ci/run --strict
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: results
          path: build/tests/
