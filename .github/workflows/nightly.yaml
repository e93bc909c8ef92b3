# The checks that take too long for every change, or whose result changes without one.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  # Without the upgrades, which the gate of a release adds. proof.yaml has the other long suites.
  long:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" LIMIT=7200 test/suites/e2e/run --long
      - uses: ./.github/actions/failures
        if: ${{ !success() }}

  # Only this build has the debug assertions of the dependencies.
  debug:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" CORACLE_BUILD=debug .ci/run
      - uses: ./.github/actions/failures
        if: ${{ !success() }}

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
      - run: hack/verify --advisories
