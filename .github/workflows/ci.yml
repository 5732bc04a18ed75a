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
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.12", "3.13", "3.14", "3.15"]
    container:
      image: python:${{ matrix.python }}-bookworm
      options: --privileged --init # tests make namespaces, mounts and control groups
    env:
      PYTHON: /usr/local/bin/python3 # not Debian's own
    steps:
      - uses: actions/checkout@v5
      - run: .ci/run

  conda-forge:
    name: Python ${{ matrix.python }} of conda-forge, as an ordinary user # these builds may lack os.pidfd_open
    runs-on: ubuntu-latest
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.12", "3.13", "3.14", "3.15"]
    steps:
      - uses: actions/checkout@v5
      - uses: mamba-org/setup-micromamba@v2
        with:
          environment-name: hacore
          create-args: --channel conda-forge python=${{ matrix.python }}
      - run: make setup PYTHON="$CONDA_PREFIX/bin/python"
        shell: bash -el {0}
      - run: .venv/bin/hacore local demo
      - run: make test

  downloads:
    name: The wheel and the Debian package
    runs-on: ubuntu-latest
    timeout-minutes: 15
    container: python:3.15-bookworm
    steps:
      - uses: actions/checkout@v5
      - run: apt-get update -qq && apt-get install -y build-essential debhelper python3-venv
      - run: make deb
      - run: python3 -m pip wheel --no-deps --wheel-dir dist . && cp constraints.txt dist
      - uses: actions/upload-artifact@v4
        with:
          name: debian-package
          path: dist/*.deb
          if-no-files-found: error
      - uses: actions/upload-artifact@v4
        with:
          name: wheel
          path: | # docs/install.md#installation-with-pip installs the wheel with the pinned versions
            dist/*.whl
            dist/constraints.txt
          if-no-files-found: error
