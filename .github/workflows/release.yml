# Builds the release files for a version tag, attaches them to a draft release, and pushes the image
# and the chart to this repository's registry.
# docs/deploy/releases.md describes the files.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: 1.100.1

jobs:
  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Install Rust
        run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component llvm-tools
      - name: Check that the tag names the version
        run: test "v$(cargo pkgid tidelog | sed 's/.*[#@]//')" = "$GITHUB_REF_NAME"
      # The binary needs a glibc as new as the one that it was built with.
      # The chart is the same for all platforms, so only one runner packages it.
      - name: Build with the glibc of Ubuntu 22.04
        if: runner.os == 'Linux'
        run: |
          docker build --tag builder - <<'END'
          FROM buildpack-deps:jammy
          RUN apt-get update && apt-get install --yes --no-install-recommends python3-venv
          END
          docker run --rm --user "$(id -u):$(id -g)" --volume "$HOME:$HOME" --workdir "$PWD" \
            --env HOME --env PATH --env RUSTUP_TOOLCHAIN builder \
            deploy/release/build --pgo ${{ matrix.runner != 'ubuntu-24.04' && '--no-chart' || '' }}
      - run: deploy/release/build --pgo --no-chart
        if: runner.os != 'Linux'
      - run: target/pgo/tidelog demo
      - name: Try the package, the tarball and the image
        if: runner.os == 'Linux'
        run: |
          sudo apt-get update
          sudo apt-get install --yes debian-archive-keyring debootstrap skopeo
          sudo deploy/release/check target/release-files
      - name: Keep each platform's checksums apart
        run: mv target/release-files/SHA256SUMS "target/release-files/$RUNNER_OS-$RUNNER_ARCH.sums"
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.runner }}
          path: target/release-files
          if-no-files-found: error

  draft:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      attestations: write
      id-token: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          merge-multiple: true
      - name: Merge and verify the checksums
        run: |
          sort -k 2 ./*.sums > SHA256SUMS
          rm ./*.sums
          sha256sum --check SHA256SUMS
      # Only GitHub Enterprise has attestations for private repositories.
      - name: Sign the files
        if: ${{ !github.event.repository.private }}
        uses: actions/attest-build-provenance@v4
        with:
          subject-checksums: SHA256SUMS
      - name: Create the draft
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." ./*

  publish:
    needs: draft
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      packages: write
      attestations: write
      id-token: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          path: target/release-files
          merge-multiple: true
      - name: Log in to the registry
        env:
          TOKEN: ${{ github.token }}
        run: |
          for tool in skopeo "helm registry"; do
            $tool login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
          done
      - name: Push the image and the chart
        id: push
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}
          digest=$(deploy/release/publish target/release-files "$image")
          printf '%s\n' "image=$image" "digest=$digest" >> "$GITHUB_OUTPUT"
      - name: Sign the image
        if: ${{ !github.event.repository.private }}
        uses: actions/attest-build-provenance@v4
        with:
          subject-name: ${{ steps.push.outputs.image }}
          subject-digest: ${{ steps.push.outputs.digest }}
