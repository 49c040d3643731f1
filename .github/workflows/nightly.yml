# Runs all tests each night, and the long randomized ones with a new seed. A failing job prints the
# command and the seed that reproduce it.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      seed:
        description: The seed of an earlier run to repeat
        type: string

permissions:
  contents: read

jobs:
  all:
    uses: ./.github/workflows/ci.yml
    with:
      all: true

  larger:
    runs-on: ubuntu-latest
    container:
      image: node:26-trixie
      options: --init --shm-size=2g
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: FUZZ_TIMES=16 CROWD=1000 npm test -- signaling-room/fuzz.edge signaling-room/rooms.edge
      - run: PROPERTY_SEED=$((SEED % 1000000000)) npm test -- --all --project machines
        env:
          SEED: ${{ inputs.seed || github.run_id }}

  long:
    name: ${{ matrix.run }}
    runs-on: ubuntu-latest
    # The fuzzer needs the glibc of Debian 13.
    container:
      image: node:26-trixie
      options: --init --shm-size=2g
    timeout-minutes: 180
    strategy:
      fail-fast: false
      # The job above includes the runs behind NATs. Those with ProVerif or SeaweedFS are manual.
      matrix:
        run:
          - core --clients --streams
          - core --flood --outages
          - faults --scenarios --evicting
          - faults --served --server-crash --server-restart
          - mail
          - documents
          - dht
          - agreement --safety --verifiers --real-edge
          - topics --mesh --droppers --edge-lost --churn --most-hostile
          - fuzz
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Run the tests
        shell: bash
        env:
          RUN: ${{ matrix.run }}
          SEED: ${{ inputs.seed || github.run_id }}
        run: |
          read -ra words <<< "$RUN"
          npm run test:long -- "${words[@]}" --seed "$((SEED % 1000000000))"
