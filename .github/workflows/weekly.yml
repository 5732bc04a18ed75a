name: Weekly

on:
  schedule:
    - cron: "17 4 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  weekly:
    name: search ${{ matrix.search }}
    runs-on: ubuntu-latest
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix: # the searches of `make search`, each on a machine of its own
        search: [simulations, faults, examples, code-mutants, table-edits, explorations, campaign-postgresql, campaign-pair, campaign-containers, machines, etcd]
    container:
      image: python:3.15-bookworm
      options: --privileged --init # tests make namespaces, mounts and control groups
    steps:
      - uses: actions/checkout@v5
        with: { fetch-depth: 0 } # benchmarks build older commits
      - uses: actions/setup-go@v6 # builds the releases of etcd
        with: { go-version: stable, cache: false }
      - uses: actions/cache/restore@v4 # where the last search has ended
        with:
          path: build/search
          key: search-${{ matrix.search }}-${{ github.run_id }}
          restore-keys: search-${{ matrix.search }}-
      - run: .ci/run search
        env:
          MINUTES: 150
          ONLY: ${{ matrix.search }}
      - uses: actions/cache/save@v4
        if: always()
        with:
          path: build/search
          key: search-${{ matrix.search }}-${{ github.run_id }}
