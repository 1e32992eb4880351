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
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the compatibility checks build earlier releases
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - id: go
        run: |
          for name in GOVERSION GOCACHE GOMODCACHE; do
            echo "$name=$(go env "$name")"
          done >>"$GITHUB_OUTPUT"
      - uses: actions/cache@v4
        with:
          path: |
            ${{ steps.go.outputs.GOCACHE }}
            ${{ steps.go.outputs.GOMODCACHE }}
            ~/.cache/redislock-ci/tools
          key: ${{ steps.go.outputs.GOVERSION }}-${{ hashFiles('**/go.sum', '.ci/versions') }}
      - run: bash .ci/run ${{ github.event_name != 'pull_request' && 'all' || '' }}
        env:
          NEWEST_GO_REDIS: ${{ github.event_name == 'schedule' && 'latest' || '' }}

  readme: # its two commands, which need only Go
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          cache-dependency-path: "**/go.sum"
      - run: go -C examples run ./quickstart
      - run: go test -short ./...
