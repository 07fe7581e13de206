# Fails when the pinned base image or Python has a newer build, or a locked package has a known vulnerability.
# What to do then: .github/CONTRIBUTING.md, "Making a release".
name: dependencies
on:
  schedule:
    - cron: "43 5 * * *"
  workflow_dispatch:

permissions: {}

concurrency:
  group: dependencies
  cancel-in-progress: true

jobs:
  audit:
    name: base image, Python and locked packages
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@e797f83bcb11b83ae66e0230d6156d7c80228e7c # v6.0.0
        with:
          python-version-file: .python-version
      - run: .github/prepare
      - run: python3 -m venv .venv && .venv/bin/pip install -q 'tox>=4'
      - run: .venv/bin/tox run -e audit-deps
      - if: ${{ !cancelled() }}
        run: PATH=$(tests/e2e/release/install):$PATH python3 -m tests.packaging.images.audit_base
