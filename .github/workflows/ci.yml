# Runs the whole check, and builds the Debian package and the tar file. actionlint accepts this file; it has not been run.
name: CI

on:
  push:
    branches: [main]
    tags: ['v*']
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    runs-on: ubuntu-24.04
    # The tests compare with PostgreSQL 15, and install it and Chromium from the packages of Debian 12.
    container:
      image: rust:1.100-bookworm
      # The init process reaps the nodes that tests kill.
      options: --init --shm-size 1g
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version-file: .config/package.json
      - name: Prepare the container
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update
          apt-get install --yes --no-install-recommends python3-venv xz-utils procps
          rustup component add clippy rustfmt
      - run: .ci/run
        env:
          # The container is new each time, so a cache in it would never be read.
          HYPERTIDE_CI_CACHE: ''

  package:
    if: github.event_name != 'pull_request'
    needs: check
    runs-on: ubuntu-24.04
    # The binary needs a C library at least as new as that of this image.
    container: rust:1.100-bookworm
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Let the build read the commit
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: scripts/package.sh
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: target/package/
          if-no-files-found: error
