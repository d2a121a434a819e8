# What is too long or too variable for each change: all random tests with a fresh seed, the coverage, and the soak.
# A failure prints the command that repeats it with its seed.
name: Nightly

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    name: ${{ matrix.name }}
    runs-on: ubuntu-latest
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: fresh seeds
            run: CARILLON_TEST_SEED=random .ci/run quick fuzz interop process integration simulation
          - name: coverage
            run: npm ci && test/interop/install.sh && npm run coverage
          - name: soak
            run: npm ci && test/interop/install.sh soak && CARILLON_TEST_SEED=random npm test -- soak
    container:
      image: node:24-bookworm
      # An init process reaps the nodes that tests kill. The soak creates network namespaces and many connections.
      options: --init --privileged --ulimit nofile=65536
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade test builds an earlier commit.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: ${{ matrix.run }}
