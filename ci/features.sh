#!/usr/bin/env bash
# The tests that depend on a feature being off. ci/test.sh runs everything with all features on.
# `ci/features.sh full` also runs most other tests without io_uring.
set -euo pipefail
cd "$(dirname "$0")/.."
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-6}

# These tests mostly wait for the disk, so optimizing the engine again would cost more than it saves.
run_tests() {
    cargo test --locked --no-fail-fast --config profile.test.package.ringwal.opt-level=0 "$@"
}

echo "== default features: no metrics, tracing, simulated disk or internals"
run_tests --test log --test allocations --test fork
echo "== without io_uring"
more=()
[ "${1:-}" != full ] || more=(--lib --test facades)
run_tests --no-default-features --features internals --test log "${more[@]}"
