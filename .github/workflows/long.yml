name: long
on:
  # Each day has seeds of its own. The part `seed` draws a new one for `cargo test` in every run.
  schedule:
    - cron: "17 2 * * *"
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
        part: [mutants, plans, searches, slow, autopilot, start, protected, machines, imports, packages, newer,
          queues, overload, follow, archive, real, docs, seed, sweep, matrix, containers, install, upgrade, fuzz]
    steps:
      - uses: actions/checkout@v4
        with:
          # The part `upgrade` builds earlier releases.
          fetch-depth: 0
      - run: rustup update --no-self-update stable
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.part }}
      # With micromamba, `newer` installs Redis 8.8 and Valkey, and `archive` installs SeaweedFS.
      - if: matrix.part == 'newer' || matrix.part == 'archive'
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/long ${{ matrix.part }}
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.part }}
          if-no-files-found: ignore
          path: |
            sweep-failures
            target/sim/tmp/failures
            sim-tests/fuzz/artifacts
            target/upgrade/*/*.log
