name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        include:
          - os: ubuntu-latest
            script: ${{ github.event_name == 'schedule' && 'ci/nightly.sh' || '.ci/run' }}
          - { os: macos-latest, script: ci/test.sh }
          - { os: windows-latest, script: ci/test.sh }
    runs-on: ${{ matrix.os }}
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install 1.95 --component clippy,rustfmt
      - run: rustup default 1.95
      - run: ${{ matrix.script }}
        shell: bash
