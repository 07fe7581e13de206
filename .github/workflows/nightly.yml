# The long runs, each on a runner of its own. A run that cannot start fails here; only .ci/run skips it.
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
  long:
    name: ${{ matrix.run }}
    strategy:
      fail-fast: false
      matrix:
        run:
          - e2e
          - e2e -- --upgrade
          - e2e -- --upgrade --from da1cc55
          - healing
          - combined
          - applications
          - exhaustive
          - product
          - simulation -- --seeds 3000 --first 1
          - mutation
          - upgrade
          - upgrade -- --from da1cc55
          - upgrade -- --from 4404b8ab
          - upgrade -- --from 6b76f071
          - daytwo
          - attacks
          - fuzz -- --guided
          - delivery
          - canary
          - rotation
          - integrations
          - images
          - release
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    permissions:
      contents: read
    env:
      RUN: ${{ matrix.run }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # the upgrade begins with earlier releases
          persist-credentials: false
      - run: .github/prepare
      - run: sudo tests/lab/install && sudo tests/kms/install
      - if: matrix.run == 'integrations'
        run: sudo tests/integrations/install
      - run: python3 -m venv .venv && .venv/bin/pip install -q 'tox>=4'
      - run: |
          read -ra words <<< "$RUN"
          sudo --preserve-env=CI,RAFTSAFE_BASE .venv/bin/tox run -e "${words[@]}"
