# Publishes the archive, the Debian package, the images and the Helm chart of a tag such as v0.5.0.
#
# If the repository's variable IMAGE is set, as HOST/OWNER/NAME, the images are also pushed there, and the chart
# names them. The login is the secrets REGISTRY_USER and REGISTRY_PASSWORD, or else the workflow's own token.
name: release
on:
  push:
    tags: ["v[0-9]*"]
permissions:
  contents: read
env:
  IMAGE: ${{ vars.IMAGE }}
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
      - name: the Helm chart
        run: |
          if [ -n "$IMAGE" ]; then sed -i "s|^  repository: .*|  repository: $IMAGE|" kv/deploy/helm/holdfast/values.yaml; fi
          helm package kv/deploy/helm/holdfast --destination "$RUNNER_TEMP/dist"
      - uses: actions/upload-artifact@v4
        with:
          name: release
          if-no-files-found: error
          path: |
            ${{ runner.temp }}/dist
            ${{ runner.temp }}/notes.md
  # Each architecture has a runner of its own, because an emulated build would take hours.
  image:
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - run: |
          version=${GITHUB_REF_NAME#v}
          docker build -t "holdfast:$version" .
          .ci/image-test "holdfast:$version"
          docker save -o "holdfast-$version-image-${{ matrix.architecture }}.tar" "holdfast:$version"
          gzip -n holdfast-*.tar
      - uses: actions/upload-artifact@v4
        with:
          name: image-${{ matrix.architecture }}
          if-no-files-found: error
          path: holdfast-*.tar.gz
  publish:
    needs: [checks, advisories, package, image]
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - uses: actions/download-artifact@v4
        with:
          pattern: image-*
          merge-multiple: true
          path: dist
      - run: cd dist && sha256sum holdfast* >SHA256SUMS
      - name: one image for both architectures
        if: env.IMAGE != ''
        run: |
          version=${GITHUB_REF_NAME#v}
          docker login "${IMAGE%%/*}" --username "$REGISTRY_USER" --password-stdin <<<"$REGISTRY_PASSWORD"
          for architecture in amd64 arm64; do
            docker load -i "dist/holdfast-$version-image-$architecture.tar.gz"
            docker tag "holdfast:$version" "$IMAGE:$version-$architecture"
            docker push "$IMAGE:$version-$architecture"
          done
          docker buildx imagetools create -t "$IMAGE:$version" -t "$IMAGE:latest" "$IMAGE:$version"-{amd64,arm64}
        env:
          REGISTRY_USER: ${{ secrets.REGISTRY_USER || github.actor }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD || github.token }}
      - run: gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --title "Holdfast ${GITHUB_REF_NAME#v}" --notes-file notes.md
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
