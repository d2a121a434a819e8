# Runs the steps of .ci/run as parallel jobs. The interop suite needs root and the packages of Debian 12.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      steps:
        description: The steps of .ci/run, as a JSON list. Without it, those for each change
        type: string

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(inputs.steps || '["check", "quick", "integration", "process", "interop", "simulation"]') }}
    container:
      image: node:26-bookworm
      # An init process reaps the nodes that tests kill.
      options: --init
    steps:
      - uses: actions/checkout@v7
        with:
          # A test runs the client libraries of an earlier release.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v3
        if: matrix.step == 'interop' || matrix.step == 'nightly'
        with:
          init-shell: none
      - uses: actions/setup-go@v7
        if: matrix.step == 'interop' || matrix.step == 'nightly'
        with:
          go-version: '1.27'
      - uses: actions/setup-java@v6
        if: matrix.step == 'interop' || matrix.step == 'nightly'
        with:
          distribution: temurin
          java-version: '25'
      - run: .ci/run ${{ matrix.step }}
