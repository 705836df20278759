# Runs every test, and searches fresh seeds.
name: nightly

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # The full run skips the Compose tests in its container, and covers only Linux.
  quick:
    uses: ./.github/workflows/test.yml

  full:
    uses: ./.github/workflows/full.yml

  search:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # Some randomized tests build the last release.
          fetch-depth: 0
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
