name: Nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    container:
      image: python:3.11-bookworm
      options: --privileged --init # tests make namespaces, mounts and control groups
    steps:
      - uses: actions/checkout@v5
        with: { fetch-depth: 0 } # benchmarks build older commits
      - uses: actions/setup-go@v6 # builds the current etcd
        with: { go-version: stable, cache: false }
      - run: .ci/run nightly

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
