name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      all:
        description: Run every test instead of the selection for a change
        type: boolean

permissions:
  contents: read

concurrency:
  group: ci-${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-latest
    # The tests install Debian's browsers as root. The NAT emulator needs a privileged container
    # for its network namespaces.
    container:
      image: node:26-bookworm
      options: --init --shm-size=2g --privileged
    timeout-minutes: 90
    env:
      WAYPOST_VECTORS: dist/vectors
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      # The checkout belongs to the runner's user, and the tests list its files with git.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/download-vectors
      - if: ${{ !inputs.all }}
        run: .ci/run
      - if: inputs.all
        run: npm run install:platforms && npm test -- --all --strict && npm run test:long:ci
      - if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: test-report
          path: dist/test-report.json

  start-and-pack:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: .ci/start-and-pack
        shell: bash
