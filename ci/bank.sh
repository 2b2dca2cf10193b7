#!/usr/bin/env bash
# The lints and tests of examples/bank. One test kills the leader under load and fails over at least
# seven times; `ci/bank.sh 100` does so 100 times. RINGWAL_BANK_SEED changes its random choices.
set -euo pipefail
cd "$(dirname "$0")/.."
[[ $# -le 1 && ${1:-7} =~ ^[1-9][0-9]*$ ]] || { echo "usage: $0 [ROUNDS]" >&2 && exit 2; }

export CARGO_PROFILE_DEV_DEBUG=${CARGO_PROFILE_DEV_DEBUG:-false} RINGWAL_BANK_ROUNDS=${1:-7}
# The bank uses no cloud store. Naming the archive gives the dependencies the features that they
# have in ci/archive.sh, so that few of them are built again.
packages=(--locked --all-features -p ringwal-archive -p ringwal-bank)
cargo test --profile dev "${packages[@]}" --test service -- --nocapture
cargo clippy --no-deps "${packages[@]}" --bin ringwal-bank --test service -- -D warnings
