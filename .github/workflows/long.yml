name: long
on:
  workflow_dispatch:
permissions:
  contents: read
jobs:
  long:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        part: [mutants, seeds, plans, searches, start, imports, packages, queues, real, docs, sweep, matrix, containers, install, upgrade, fuzz]
    steps:
      - uses: actions/checkout@v4
        with:
          # The part `upgrade` builds earlier releases.
          fetch-depth: 0
      - run: rustup update --no-self-update stable
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.part }}
      - run: .ci/long ${{ matrix.part }}
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.part }}
          if-no-files-found: ignore
          path: |
            target/mutants/kill-matrix.*
            sweep-failures
            sim-tests/fuzz/artifacts
            target/upgrade/*/*.log
