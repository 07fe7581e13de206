# Every push, pull request and release: the three parts of .ci/run, side by side.
name: test
on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call: # from the release workflow

permissions: {}

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    name: ${{ matrix.part }}
    strategy:
      fail-fast: false
      matrix:
        part: [unit, process, lab]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: read
    env:
      PART: ${{ matrix.part }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # the upgrade and the comparison of behavior need the last release
          persist-credentials: false
      - run: .github/prepare
      - run: sudo --preserve-env=CI,RAFTSAFE_BASE .ci/run "$PART"
