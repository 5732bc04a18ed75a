name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  debian:
    name: Python ${{ matrix.python }}, as root on Debian
    runs-on: ubuntu-latest
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.12", "3.13", "3.14"]
    container:
      image: python:${{ matrix.python }}-bookworm
      options: --privileged --init # tests make namespaces, mounts and control groups
    env:
      PYTHON: /usr/local/bin/python3 # not Debian's own
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6 # builds the current etcd
        with: { go-version: stable, cache: false }
      - run: .ci/run

  conda-forge:
    name: Python ${{ matrix.python }} of conda-forge, as an ordinary user # these builds may lack os.pidfd_open
    runs-on: ubuntu-latest
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.12", "3.13", "3.14"]
    steps:
      - uses: actions/checkout@v5
      - uses: mamba-org/setup-micromamba@v2
        with:
          environment-name: hacore
          create-args: --channel conda-forge python=${{ matrix.python }}
      - run: make setup PYTHON="$CONDA_PREFIX/bin/python"
        shell: bash -el {0}
      - run: .venv/bin/hacore local demo
      - run: make test test-thorough

  coverage:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with: { python-version: "3.14" }
      - run: make coverage PYTHON=python3.14
      - run: .venv/bin/coverage report --format markdown >> "$GITHUB_STEP_SUMMARY"
      - uses: actions/upload-artifact@v4
        with: { name: coverage, path: build/coverage }
