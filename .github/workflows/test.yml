# The full suites need Linux and other programs, and run from .ci/run. This runs the portable tests on each system,
# the system tests, the Compose files, and a nightly search on fresh seeds.
name: test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    if: github.event_name != 'schedule'
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, macos-latest, windows-latest]
        node: ['20.19', 24, 26]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    steps:
      # The tests compare files byte by byte.
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: ${{ matrix.node }}
          cache: npm
      - run: npm ci
      - name: Test nodes, the synchronous driver, crash recovery and failover
        run: node --test dist/test/node/cluster/portable.test.js dist/test/client/testing.test.js dist/test/client/fake-timers.test.js
      - name: Run the quick suite
        if: ${{ !cancelled() }}
        run: npm test

  system:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-latest
    timeout-minutes: 120
    # The tests compare with Debian's sqlite3, and create namespaces and mounts.
    container:
      image: node:24-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # The upgrade tests build earlier releases.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update && apt-get install -y --no-install-recommends sqlite3 go-dqlite iproute2 lz4
      - run: npm ci
      - run: node dist/scripts/test.js system --strict

  compose:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # The upgrade test builds the last release.
          fetch-depth: 0
      - uses: actions/setup-node@v7
        with:
          node-version: 24
          cache: npm
      - run: npm ci
      # The tests would be skipped without Docker.
      - run: docker compose ls
      - run: node dist/scripts/test.js full interop/compose

  search:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          # Not pinned, so that a new Node.js release is tried here first.
          node-version: latest
          cache: npm
      - run: npm ci
      - run: npm run search -- --minutes 60
      - name: Keep the failures
        if: ${{ !success() }}
        uses: actions/upload-artifact@v7
        with:
          name: search-failures
          path: search-failures
