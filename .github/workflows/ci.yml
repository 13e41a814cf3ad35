# Runs .ci/run and the README's commands on macOS for each change, and the simulator with fresh seeds each night.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  checks:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0  # the tests of upgrades take earlier releases from the history
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - uses: mamba-org/setup-micromamba@v3  # it fetches another build of SQLite
        with:
          init-shell: none
      # Chromium's sandbox needs user namespaces, which Ubuntu denies to ordinary users.
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: .ci/run
        env:
          PAXOSKV_CI_SUDO: "1"
          PAXOSKV_REQUIRE_BROWSER: "1"

  macos:
    if: github.event_name != 'schedule'
    runs-on: macos-15
    timeout-minutes: 30
    env:
      PIP_ONLY_BINARY: ":all:"  # the runner has a compiler, but a developer's Mac must not need one
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: .ci/try-readme
      - run: make test

  seeds:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: make setup
      # These steps of a release draw new seeds each time. Their logs name each seed that has failed.
      - run: make seeds
      - if: failure()
        run: tail -n 100 build/release/*.log
