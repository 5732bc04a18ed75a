name: Nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    name: make ${{ matrix.part }}
    runs-on: ubuntu-latest
    timeout-minutes: 60 # 40 for the part, and the rest for the installation
    strategy:
      fail-fast: false
      matrix: # the parts of `make test-all`, each on a machine of its own
        part: [part-code, part-processes, part-daemons, part-machines, part-engines, part-sites, part-protocol, part-kernels, part-timed]
    container:
      image: python:3.15-bookworm
      options: --privileged --init # tests make namespaces, mounts and control groups
    steps:
      - uses: actions/checkout@v5
        with: { fetch-depth: 0 } # benchmarks build older commits
      - uses: actions/setup-go@v6 # builds the current etcd
        with: { go-version: stable, cache: false }
      - name: Use an official release of TLC # the other jobs use the snapshot of the extra `check`
        env:
          VERSION: v1.7.4
          SHA256: 936a262061c914694dfd669a543be24573c45d5aa0ff20a8b96b23d01e050e88
        run: |
          jar="$RUNNER_TEMP/tla2tools.jar"
          curl -fsSL --retry 3 -o "$jar" "https://github.com/tlaplus/tlaplus/releases/download/$VERSION/tla2tools.jar"
          echo "$SHA256  $jar" | sha256sum --check
          echo "TLA2TOOLS_JAR=$jar" >> "$GITHUB_ENV"
      - run: .ci/run ${{ matrix.part }}

  coverage:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with: { python-version: "3.15" }
      - run: make coverage PYTHON=python3.15
      - run: .venv/bin/coverage report --format markdown >> "$GITHUB_STEP_SUMMARY"
      - uses: actions/upload-artifact@v4
        with: { name: coverage, path: build/coverage }
