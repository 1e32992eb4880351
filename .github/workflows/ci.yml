name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 4 * * 1" # catch new go-redis releases and vulnerabilities

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  run:
    runs-on: ubuntu-latest
    container: golang:1.26-bookworm # Debian and root, as .ci/run expects
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the compatibility checks build earlier releases
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: bash .ci/run ${{ github.event_name != 'pull_request' && 'all' || '' }}
        env:
          NEWEST_GO_REDIS: ${{ github.event_name == 'schedule' && 'latest' || '' }}
