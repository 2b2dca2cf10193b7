name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  # A job may run for six hours, so each step of ci/nightly.sh gets its own.
  plan:
    runs-on: ubuntu-latest
    outputs:
      commands: ${{ steps.list.outputs.commands }}
    steps:
      - uses: actions/checkout@v4
      - id: list
        run: |
          commands=.ci/run
          if [ "$GITHUB_EVENT_NAME" = schedule ]; then
              commands=$(sed -n 's|^ *\[\([a-z0-9-]*\)\]=.*|ci/nightly.sh \1|p' ci/nightly.sh | grep .)
          fi
          echo "commands=$(jq -Rnc '[inputs]' <<<"$commands")" >>"$GITHUB_OUTPUT"

  linux:
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        command: ${{ fromJSON(needs.plan.outputs.commands) }}
    runs-on: ubuntu-latest
    env:
      NEEDS_ROOT: >-
        ${{ contains(matrix.command, 'power-cut') || contains(matrix.command, 'file-systems') ||
        contains(matrix.command, 'container-runtimes') || contains(matrix.command, 'space') ||
        contains(matrix.command, 'benchmarks-') || contains(matrix.command, 'as-root') }}
    steps:
      - uses: actions/checkout@v4
        with:
          # scripts/releases/run.sh builds the earlier releases.
          fetch-depth: 0
      - run: rustup toolchain install 1.100 --profile minimal --component clippy,rustfmt
      - run: rustup default 1.100
      - if: contains(matrix.command, 'sanitizers')
        run: rustup component add rust-src
      # The scripts install their servers and linters with it.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Install the S3 server, and fail instead of skipping it
        if: matrix.command == '.ci/run' || contains(matrix.command, 'archive')
        run: scripts/s3-server.sh printenv RINGWAL_S3_ENDPOINT
      - name: Install the emulator
        if: contains(matrix.command, 'old-kernels')
        run: sudo apt-get update && sudo apt-get install -y qemu-system-x86 debian-archive-keyring
      - name: Install fio
        if: contains(matrix.command, 'probe')
        run: sudo apt-get update && sudo apt-get install -y fio
      - name: Install strace
        if: contains(matrix.command, 'system-calls') || matrix.command == '.ci/run'
        run: sudo apt-get update && sudo apt-get install -y strace
      - name: Install what the tests mount
        if: contains(matrix.command, 'as-root')
        run: sudo apt-get update && sudo apt-get install -y bindfs btrfs-progs strace xfsprogs
      - if: env.NEEDS_ROOT == 'false'
        run: ${{ matrix.command }}
      - name: Run as root, for FUSE, loop devices and containers
        if: env.NEEDS_ROOT == 'true'
        run: sudo env "PATH=$PATH" "HOME=$HOME" ${{ matrix.command }}

  portable:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install 1.100 --profile minimal
      - run: rustup default 1.100
      - run: ci/test.sh
