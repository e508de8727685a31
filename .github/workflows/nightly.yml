name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  suite:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        suite: [long, clients, exceptions, faults, features, kafka, mutants, platforms, seeds, simulations, upgrades, writers]
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the tests of upgrades run earlier releases
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          # The test of the systemd service needs the version of the system's Python.
          python-version: ${{ matrix.suite == 'platforms' && '3.12' || '3.11' }}
      - uses: mamba-org/setup-micromamba@v2
      # Tests need root for network namespaces and small file systems.
      - run: sudo env "PATH=$PATH" .ci/install all
      - run: sudo env "PATH=$PATH" CI=true scripts/test --strict --suite ${{ matrix.suite }} ${IGNORED:+"--ignore=$IGNORED"}
        env:
          # The sample of `long` must not draw the test that needs the system's Python.
          IGNORED: ${{ matrix.suite == 'long' && 'tests/machines/test_systemd.py' || '' }}
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: results-${{ matrix.suite }}
          path: build/tests/

  # The transport uses private parts of Celery, and applications upgrade Celery before Kraft does.
  newest-celery:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - run: scripts/test --suite fast tests/celery # creates .venv
      - run: .venv/bin/python -m pip install --upgrade celery kombu billiard
      - run: scripts/test --suite all tests/celery

  # The report is for finding untested branches. It has no threshold, because a branch that ran may still be unchecked.
  coverage:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - run: scripts/test --coverage
      - run: cat build/coverage/summary.md >>"$GITHUB_STEP_SUMMARY"
        if: always()
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: coverage
          path: build/coverage/html/
