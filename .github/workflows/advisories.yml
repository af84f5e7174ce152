# The verdict changes with the advisories, not only with the tree. So this is no part of `ci`.
name: advisories
on:
  schedule:
    - cron: "43 5 * * *"
  pull_request:
    paths: [Cargo.lock]
  workflow_call:
  workflow_dispatch:
permissions:
  contents: read
jobs:
  audit:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
      - run: rustup update --no-self-update stable
      - uses: Swatinem/rust-cache@v2
      - run: cargo install cargo-audit --locked
      - run: cargo audit
