# A tag such as v0.12.0 makes a release. `python -m raftsafe.install.release` does the work, and `tox run -e release` rehearses
# it. See .github/CONTRIBUTING.md, "Making a release".
name: release
on:
  push:
    tags: ["v*"]

permissions: {}

# A second tag waits for the first, so that no release is left half done.
concurrency:
  group: release
  cancel-in-progress: false

env:
  TAG: ${{ github.ref_name }}

jobs:
  version:
    name: version
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: The tag is the version
        run: grep -qxF "version = \"${TAG#v}\"" pyproject.toml

  test:
    name: tests
    needs: version
    permissions:
      contents: read
    uses: ./.github/workflows/test.yml # zizmor: ignore[self-repository] a called workflow is always of this commit

  images:
    name: images for ${{ matrix.architecture }}
    needs: test
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    permissions:
      contents: read
    env:
      RAFTSAFE_LAYOUTS: ${{ github.workspace }}/out/release/images/${{ matrix.architecture }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@e797f83bcb11b83ae66e0230d6156d7c80228e7c # v6.0.0
        with:
          python-version-file: .python-version
      - name: Install the tools
        run: |
          sudo apt-get update -q && sudo apt-get install -qy buildah
          sudo git config --system --add safe.directory "$GITHUB_WORKSPACE"
          python3 -m venv .venv && .venv/bin/pip install -q 'tox>=4'
      - name: Build
        run: sudo PYTHONPATH=statefulset .venv/bin/python -m raftsafe.install.release images && sudo chown -R "$USER" out
      - name: Start a store and an injected pod in these images
        run: sudo --preserve-env=CI,RAFTSAFE_LAYOUTS .venv/bin/tox run -e images -- -k "read_only or three_pods or test_pod"
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: images-${{ matrix.architecture }}
          path: out/release/images
          if-no-files-found: error

  publish:
    name: package, sign and publish
    needs: images
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write # to create the GitHub release
      packages: write # to push to ghcr.io
      id-token: write # to sign without a key
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@e797f83bcb11b83ae66e0230d6156d7c80228e7c # v6.0.0
        with:
          python-version-file: .python-version
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: images-*
          merge-multiple: true
          path: out/release/images
      - name: Install the tools
        run: |
          .github/prepare
          tests/e2e/release/install
          python3 -m venv .venv && .venv/bin/pip install -q --require-hashes --no-deps -r statefulset/raftsafe/install/images/node.lock
      - name: Publish in the registry
        env:
          TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
          PATH=$(tests/e2e/release/install):$PATH
          PYTHONPATH=statefulset .venv/bin/python -m raftsafe.install.release package publish \
            --registry "ghcr.io/${GITHUB_REPOSITORY,,}" --keyless
      - name: Attach the files to the GitHub release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$TAG" out/release/files/* --verify-tag --title "$TAG" --notes "See CHANGELOG.md"
