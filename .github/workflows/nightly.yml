# What is too long or too variable for each change: all random tests with a fresh seed, the slow suites, the coverage,
# the soak, the real releases, and the guides on real platforms. A failure prints the command that repeats it.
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
            run: CARILLON_TEST_SEED=random .ci/run
          - name: slow suites
            run: CARILLON_TEST_SEED=random .ci/run nightly
          - name: coverage
            run: npm ci && test/interop/install.sh && npm run coverage
          - name: soak
            run: npm ci && test/interop/install.sh && CARILLON_TEST_SEED=random npm test -- soak
          - name: releases
            run: >-
              npm ci && test/interop/install.sh &&
              for script in test/releases/*/install.sh; do "$script" || exit; done &&
              npm test -- releases
    container:
      image: node:26-bookworm
      # An init process reaps the nodes that tests kill. The soak creates network namespaces and many connections.
      options: --init --privileged --ulimit nofile=65536
    steps:
      - uses: actions/checkout@v7
        with:
          # The upgrade test builds an earlier commit.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - uses: actions/setup-go@v7
        with:
          go-version: '1.27'
      - uses: actions/setup-java@v6
        with:
          distribution: temurin
          java-version: '25'
      - uses: stCarolas/setup-maven@v5
        with:
          maven-version: 3.10.3
      - run: ${{ matrix.run }}

  # It runs on the machine itself, whose Docker engine it takes over.
  platforms:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    env:
      CARILLON_PLATFORMS: /var/tmp/carillon-platforms
    steps:
      - uses: actions/checkout@v7
        with:
          # The suite upgrades from an earlier commit.
          fetch-depth: 0
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: azure/setup-helm@v5
        with:
          version: v4.2.0
      - uses: helm/kind-action@v1
        with:
          install_only: true
          version: v0.33.0
          kubectl_version: v1.34.3
      - run: npm ci
      - run: test/platforms/kind/start.sh
      - run: npm test -- platforms
