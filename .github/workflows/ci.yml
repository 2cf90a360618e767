name: ci
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
jobs:
  check:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    # .ci/run installs Debian packages with apt-get, so it runs as root in a Debian container.
    container:
      image: rust:1.95-bookworm
      # Tests kill processes, whose children an init process must reap. Chromium needs more than 64 MB of shared memory.
      options: --init --shm-size 1g
    steps:
      - uses: actions/checkout@v4
      # The checkout belongs to the runner's user, and git refuses to read another user's repository.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # .ci/workflows builds actionlint with Go.
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          cache: false
      - run: bash .ci/run
