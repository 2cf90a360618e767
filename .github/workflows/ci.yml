name: ci
on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "0 3 * * 1"
    - cron: "0 1 * * *"
  workflow_dispatch:
permissions:
  contents: read
concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
jobs:
  # Every night, the search for faults runs new seeds for an hour.
  search:
    if: github.event.schedule == '0 1 * * *'
    runs-on: ubuntu-latest
    timeout-minutes: 150
    container:
      image: rust:1.95-bookworm
      options: --init --shm-size 4g --privileged
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: bash .ci/deep tools build search
  check:
    if: github.event.schedule != '0 1 * * *'
    strategy:
      fail-fast: false
      matrix:
        # Changes get `.ci/run`. Tags, the weekly run and manual runs also get `.ci/release`.
        level: ${{ fromJSON((github.event_name == 'pull_request' || github.event_name == 'push' && github.ref_type == 'branch') && '["run"]' || '["run", "release"]') }}
    runs-on: ubuntu-latest
    timeout-minutes: ${{ matrix.level == 'release' && 360 || 120 }}
    # The scripts install Debian packages with apt-get, so they run as root in a Debian container.
    container:
      image: rust:1.95-bookworm
      # Tests kill processes, whose children an init process must reap. Chromium and the simulation need much shared memory.
      # The simulation needs ptrace, and faults in real time need network namespaces and mounts. One test listens on ::1.
      options: --init --shm-size 4g --privileged --sysctl net.ipv6.conf.all.disable_ipv6=0
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade tests build the previous release from its commit.
          fetch-depth: 0
      # The checkout belongs to the runner's user, and git refuses to read another user's repository.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # etcd 3.7 needs a later Go than Debian's.
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          cache: false
      # actionlint, SeaweedFS and Kubernetes come from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: bash .ci/${{ matrix.level }}
  # The README's commands as a user runs them, without root or extra tools. Tests that need the simulation skip here.
  unix:
    if: github.event.schedule != '0 1 * * *'
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-latest, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
      # Installs the version in rust-toolchain.toml.
      - run: rustup toolchain install
      - run: cargo run --locked -p four-protocols -- tour
      - run: cargo test --locked --workspace --no-fail-fast
  # Only the checker supports Windows.
  windows:
    if: github.event.schedule != '0 1 * * *'
    runs-on: windows-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install
      - run: cargo run --locked -p four-protocols -- tour
      - run: cargo run --locked -p quorate-checker -- new ../my-protocol --quorate .
      - run: cargo test --manifest-path ../my-protocol/Cargo.toml
