# Runs the steps of .ci/run as parallel jobs, on each supported release of Node.js. The interop suite needs root and the
# packages of Debian 12. The step `image` is left out, because the matrix has the image's release.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        node: ['22', '24', '26']
        step: [quick, integration, process, interop, simulation, fuzz]
        include:
          - { node: '24', step: check }
          - { node: '20.12', step: quick }
          - { node: '20.12', step: integration }
    container:
      image: node:${{ matrix.node }}-bookworm
      # An init process reaps the nodes that tests kill.
      options: --init
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
        if: matrix.step == 'interop'
        with:
          init-shell: none
      - run: .ci/run ${{ matrix.step }}
