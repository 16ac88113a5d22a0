# Runs .ci/run for each change, and all tests and the security advisories nightly. See CONTRIBUTING.md, "Tests".
name: test

on:
  push:
    branches: ["**"]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: test-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

env:
  RUNS_ALL: ${{ github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    # The maximum of a hosted runner. xtask ends a step that hangs.
    timeout-minutes: 360
    # The tests install Debian's packages. Faults need network namespaces and loop devices, and containers a Docker engine.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init --volume /dev:/dev --volume /var/lib/docker
      volumes:
        - /usr/local/lib/android:/unused/android
        - /usr/local/.ghcup:/unused/haskell
        - /usr/share/dotnet:/unused/dotnet
    steps:
      # A runner promises only 14 GB. The nightly run builds four releases and several images.
      - name: Delete toolchains that the tests do not use
        if: env.RUNS_ALL == 'true' && runner.environment == 'github-hosted'
        run: find /unused -mindepth 2 -delete && df -h .

      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          # The upgrade tests build earlier releases.
          fetch-depth: 0

      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
          generate-run-shell: false
          micromamba-binary-path: /usr/local/bin/micromamba

      # Debian 12 has Node 18. The tests of Next.js and Vite sites skip below 20.19, and a skip fails the run.
      - uses: actions/setup-node@v6
        with:
          node-version: "^20.19"
          package-manager-cache: false

      - name: Run the tests
        shell: bash
        run: |
          git config --global --add safe.directory "$PWD"
          rustup component add clippy rustfmt
          # The runner's engine cannot mount this container's files, so the tests start their own.
          umount /var/run/docker.sock
          if [ "$RUNS_ALL" = true ]; then
            .ci/run --all
          else
            .ci/run
          fi

  # Not for each change: a new advisory would fail a commit that has nothing to do with it. deny.toml has the exceptions.
  advisories:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false

      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          rust-version: "1.95"
          arguments: --locked --workspace
          command: check advisories
