# Builds the release files for a version tag, and attaches them to a draft release.
# docs/deploy/releases.md describes the files.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        # The oldest Ubuntu, because the binary needs a glibc as new as the build machine's.
        runner: [ubuntu-22.04, ubuntu-22.04-arm, macos-14]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Install Rust
        run: rustup toolchain install stable --profile minimal && rustup default stable
      - name: Check that the tag names the version
        run: test "v$(cargo pkgid tidelog | sed 's/.*[#@]//')" = "$GITHUB_REF_NAME"
      - run: cargo build --locked --profile dist
      - run: target/dist/tidelog demo
      # The chart is the same for all platforms, so only one runner packages it.
      - run: deploy/release/build ${{ matrix.runner != 'ubuntu-22.04' && '--no-chart' || '' }}
      - name: Keep each platform's checksums apart
        run: mv target/release-files/SHA256SUMS "target/release-files/$RUNNER_OS-$RUNNER_ARCH.sums"
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: target/release-files
          if-no-files-found: error

  draft:
    needs: build
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - name: Merge and verify the checksums
        run: |
          sort -k 2 ./*.sums > SHA256SUMS
          rm ./*.sums
          sha256sum --check SHA256SUMS
      - name: Create the draft
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." ./*
