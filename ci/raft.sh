#!/usr/bin/env bash
# The log store of a Raft cluster: its tests with openraft's own suite, and three processes that are
# killed while clients write, for a minute. `ci/raft.sh 600` kills them for ten minutes.
set -euo pipefail
cd "$(dirname "$0")/.."
members=(--locked -p ringwal-openraft -p ringwal-raft-kv)

say() { printf '\n== %s\n' "$*"; }

say "clippy and documentation"
cargo clippy "${members[@]}" --all-targets -- -D warnings
RUSTDOCFLAGS="-D warnings" cargo doc --locked --no-deps -p ringwal-openraft
say "the public API"
scripts/interface/run.sh --openraft
say "tests"
# Optimizing openraft would take longer than these tests do.
cargo test --profile dev "${members[@]}"
say "three processes that are killed"
# The tests have built it. `cargo run` would build it again, without their features.
"${CARGO_TARGET_DIR:-target}/debug/ringwal-raft-kv" torture --seconds "${1:-60}"
