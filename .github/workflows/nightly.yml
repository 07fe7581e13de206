# Runs the tests on each supported Python, and each long suite on its own runner.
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
  python:
    name: ${{ matrix.environment }} on Python ${{ matrix.python }}, as ${{ matrix.user }}
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.12", "3.13", "3.14"]
        user: [runner, root]
        environment: ["all,model,manifests"]
        include:
          - { python: "3.11", user: runner, environment: lowest }
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    permissions:
      contents: read
    env:
      PYTHON: ${{ matrix.python }}
      TEST_USER: ${{ matrix.user }}
      ENVIRONMENT: ${{ matrix.environment }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: .github/prepare
      # conda-forge's builds lack os.memfd_create and os.pidfd_open.
      - run: micromamba create -q -y -p "$RUNNER_TEMP/python" --override-channels -c conda-forge "python=$PYTHON"
      - run: |
          "$RUNNER_TEMP/python/bin/python" -m venv .venv && .venv/bin/pip install -q 'tox>=4'
          sudo --user "$TEST_USER" --preserve-env=CI .venv/bin/tox run -e "$ENVIRONMENT"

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
          - machines
          - combined
          - twins
          - applications
          - charts
          - unit -- --hypothesis-seed ${{ github.run_id }}
          - api -- --hypothesis-seed ${{ github.run_id }}
          - model -- --hypothesis-seed ${{ github.run_id }}
          - slow
          - exhaustive
          - logins
          - product
          - simulation -- --seeds 3000 --first 1
          - mutation
          - upgrade
          - upgrade -- --from da1cc55
          - upgrade -- --from 4404b8ab
          - upgrade -- --from 6b76f071
          - upgrade -- --from e6555295
          - upgrade -- --from 3639166c
          - upgrade -- --from ad9cab23
          - behavior -- --seed ${{ github.run_id }} --scripts 300 --pods 1500
          - daytwo
          - attacks
          - fuzz -- --guided
          - delivery
          - canary
          - rotation
          - soak
          - years
          - integrations
          - images
          - release
          - benchmarks
          - bench-control -- --quick
          - bench-admissions -- --quick
          - bench-startup -- --quick
          - bench-api -- --quick
          - bench-instructions -- --quick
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
      - run: sudo tests/lab/install && sudo tests/lab/kms/install
      - if: matrix.run == 'applications'
        run: sudo tests/process/integrations/install-databases
      - if: matrix.run == 'slow'
        run: sudo tests/process/cluster/install-nginx
      - if: matrix.run == 'years'
        run: sudo tests/process/years/install
      - if: matrix.run == 'integrations'
        run: sudo tests/process/integrations/install
      - run: python3 -m venv .venv && .venv/bin/pip install -q 'tox>=4'
      - run: |
          read -ra words <<< "$RUN"
          sudo --preserve-env=CI,RAFTSAFE_BASE .venv/bin/tox run -e "${words[@]}"
