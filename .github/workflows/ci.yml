# Runs the checks that every change must pass. CONTRIBUTING.md describes them.
name: ci

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.ref != 'refs/heads/main' }}

env:
  RUSTUP_TOOLCHAIN: 1.100.1

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Install Rust
        run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - name: Select a compiler that supports C23
        run: |
          sudo apt-get install --yes gcc-14
          sudo update-alternatives --install /usr/bin/cc cc /usr/bin/gcc-14 100
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - uses: actions/setup-go@v7
        with:
          go-version-file: tests/compat/go/go.mod
      - uses: actions/setup-java@v6
        with:
          distribution: temurin
          java-version: "25"
      - uses: actions/setup-node@v7
        with:
          node-version: "26"
      - uses: Swatinem/rust-cache@v2
        with:
          workspaces: |
            . -> target
            . -> target/sim
      # The runner's user is not root, so the script lists the checks that need root as skipped.
      - run: .ci/run

  image:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Build the image from the checkout
        run: docker build -f deploy/docker/Dockerfile -t tidelog .
      - name: Run a broker as a user that the image does not know
        run: |
          docker run --detach --name broker --user 12345 tidelog standalone --bind 0.0.0.0 --insecure
          timeout 60 docker exec broker tidelog cluster health --exit-when-healthy
          docker rm --force broker
      - name: Run three brokers with Compose, without a binary on the host
        run: |
          deploy/docker/certificates
          docker compose -f deploy/docker/compose.yaml up --wait --wait-timeout 120
