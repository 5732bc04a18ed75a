name: Long checks

on:
  schedule:
    - cron: "17 2 * * 0" # weekly
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    name: make ${{ matrix.target }}
    runs-on: ubuntu-latest
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        target: [test-long, check-long, confirm-proof, mutants, code-mutants, faults]
    container:
      image: python:3.11-bookworm
      options: --privileged --init # tests make namespaces, mounts and control groups
    env:
      DEBIAN_FRONTEND: noninteractive
      HACORE_TEST_STRICT: "1"
    steps:
      - uses: actions/checkout@v5
        with: { fetch-depth: 0 } # a test builds the last release
      - if: matrix.target == 'test-long'
        uses: actions/setup-go@v6
        with: { go-version: stable, cache: false }
      - if: matrix.target == 'test-long'
        name: Install the programs that tests need
        run: |
          apt-get update -qq
          tools/test-packages.sh
          tools/test-packages.sh deploy
          tools/test-packages.sh engines
          tools/test-packages.sh servers
          tools/test-packages.sh pacemaker
          tools/build-etcd.sh
      - run: make ${{ matrix.target }}
