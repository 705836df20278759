# Publishes the package and the image when a version tag is pushed (CONTRIBUTING.md, "Releasing").
# A manual run is a dry run, and publishes nothing.
name: publish

on:
  push:
    tags: ['v[0-9]+.[0-9]+.[0-9]+', 'v[0-9]+.[0-9]+.[0-9]+-*']
  workflow_dispatch:

permissions:
  contents: read

concurrency: publish

jobs:
  pack:
    runs-on: ubuntu-latest
    timeout-minutes: 40
    outputs:
      version: ${{ steps.version.outputs.version }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # The upgrade tests build the last release.
          fetch-depth: 0
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - name: Check that the tag matches the version
        id: version
        run: |
          version=$(node -p "require('./package.json').version")
          if [ "$GITHUB_REF_TYPE" = tag ] && [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::the tag is $GITHUB_REF_NAME, but package.json has version $version"
            exit 1
          fi
          echo "version=$version" >> "$GITHUB_OUTPUT"
      - run: npm ci
      # The full suite runs in a container, where it skips these tests.
      - run: docker compose ls && node dist/scripts/test.js full interop/compose
      - name: Pack with the repository URL, which provenance requires
        run: |
          npm pkg set repository.type=git "repository.url=git+$GITHUB_SERVER_URL/$GITHUB_REPOSITORY.git"
          npm pack
      - uses: actions/upload-artifact@v7
        with:
          name: package
          path: dqlite-node-*.tgz
          if-no-files-found: error

  test:
    needs: pack
    uses: ./.github/workflows/full.yml

  # npm trusts this workflow through its OIDC token, so it needs no secret.
  npm:
    needs: [pack, test]
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      id-token: write
    steps:
      - uses: actions/setup-node@v7
        with:
          node-version: 26
          registry-url: https://registry.npmjs.org
      - uses: actions/download-artifact@v8
        with:
          name: package
      - run: npm publish ./dqlite-node-*.tgz --provenance --access public --tag "$TAG" --dry-run="$IS_DRY_RUN"
        env:
          IS_DRY_RUN: ${{ github.event_name != 'push' }}
          TAG: ${{ contains(needs.pack.outputs.version, '-') && 'next' || 'latest' }}

  # A separate job can be retried, although npm accepts a version only once.
  image:
    needs: [pack, npm]
    runs-on: ubuntu-latest
    timeout-minutes: 20
    permissions:
      contents: read
      packages: write
    env:
      IMAGE: ghcr.io/${{ github.repository }}:${{ needs.pack.outputs.version }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: package
      - uses: docker/setup-qemu-action@v4
      - uses: docker/setup-buildx-action@v4
      - if: github.event_name == 'push'
        run: echo "$TOKEN" | docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
        env:
          TOKEN: ${{ github.token }}
      # Image names must be in lower case.
      - run: docker buildx build --platform linux/amd64,linux/arm64 --tag "${IMAGE,,}" --file deploy/Dockerfile --push="$PUSH" .
        env:
          PUSH: ${{ github.event_name == 'push' }}
