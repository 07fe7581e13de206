# Runs each suite of tests/long/suites.py on its own runner.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions: {}

concurrency:
  group: nightly
  cancel-in-progress: false

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    permissions:
      contents: read
    outputs:
      suites: ${{ steps.list.outputs.suites }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@e797f83bcb11b83ae66e0230d6156d7c80228e7c # v6.0.0
        with:
          python-version-file: .python-version
      - id: list
        run: |
          suites=$(python3 -m tests.long --list)
          echo "suites=$suites" >> "$GITHUB_OUTPUT"

  long:
    name: ${{ matrix.suite }}
    needs: list
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(needs.list.outputs.suites) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    permissions:
      contents: read
    env:
      SUITE: ${{ matrix.suite }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # the upgrade begins with the last release
          persist-credentials: false
      - uses: actions/setup-python@e797f83bcb11b83ae66e0230d6156d7c80228e7c # v6.0.0
        with:
          python-version-file: .python-version
      - run: .github/prepare
      - run: python3 -m venv .venv && .venv/bin/pip install -q 'tox>=4'
      - run: sudo --preserve-env=CI,RAFTSAFE_BASE .venv/bin/python -m tests.long --results "$RUNNER_TEMP/long" "$SUITE"
      - if: always()
        run: sudo cat "$RUNNER_TEMP"/long/*.log
