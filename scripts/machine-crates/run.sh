#!/usr/bin/env bash
# Runs state machines with the types and the futures of popular crates, and lints those tests.
# VALUES=n sets the number of generated values of each type, and SEED=n the first seed.
set -euo pipefail
cd "$(dirname "$0")/../.."
[ $# -eq 0 ] || { echo "usage: $0" >&2 && exit 2; }
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-target}/machine-crates
package=(--manifest-path scripts/machine-crates/Cargo.toml)
# One test compares rates, so the others must not run at the same time.
cargo test --locked "${package[@]}" -- --test-threads 1 --nocapture
cargo fmt "${package[@]}" --check
cargo clippy --locked "${package[@]}" --all-targets -- -D warnings
