# For every change: the static checks, the portable tests on each system, the system tests and the Compose files.
# The workflow `nightly` runs the rest.
name: test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
          cache: npm
      - run: npm ci
      - run: npm run check

  test:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, macos-latest, windows-latest]
        node: ['26.5', 26]
    runs-on: ${{ matrix.os }}
    # Only Linux is supported, so the other systems do not block a change.
    continue-on-error: ${{ matrix.os != 'ubuntu-latest' }}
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
    runs-on: ubuntu-latest
    timeout-minutes: 120
    # The tests compare with Debian's sqlite3, and create namespaces and mounts.
    container:
      image: node:26-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # The upgrade tests build the last release.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update && apt-get install -y --no-install-recommends sqlite3 go-dqlite iproute2 lz4
      - run: npm ci
      - run: node dist/scripts/test.js system --strict

  compose:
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
          node-version: 26
          cache: npm
      - run: npm ci
      # The tests would be skipped without Docker.
      - run: docker compose ls
      - run: node dist/scripts/test.js full interop/compose
