# Publishes the archive and the Debian package of a tag such as v0.5.0.
name: release
on:
  push:
    tags: ["v[0-9]*"]
permissions:
  contents: read
jobs:
  checks:
    uses: ./.github/workflows/ci.yml
  advisories:
    uses: ./.github/workflows/advisories.yml
  package:
    # The programs need a glibc at least as new as that of this machine.
    runs-on: ubuntu-22.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - run: .ci/release-notes "$GITHUB_REF_NAME" "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" >"$RUNNER_TEMP/notes.md"
      - run: rustup update --no-self-update stable
      - run: OUT="$RUNNER_TEMP/dist" .ci/package
        env:
          MAINTAINER: ${{ vars.MAINTAINER || format('{0} <{1}+{0}@users.noreply.github.com>', github.actor, github.actor_id) }}
      - uses: actions/upload-artifact@v4
        with:
          name: release
          if-no-files-found: error
          path: |
            ${{ runner.temp }}/dist
            ${{ runner.temp }}/notes.md
  publish:
    needs: [checks, advisories, package]
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - run: gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --title "Holdfast ${GITHUB_REF_NAME#v}" --notes-file notes.md
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
