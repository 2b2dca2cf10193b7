#!/usr/bin/env bash
# The tests that depend on a feature being off. ci/test.sh runs everything with all features on.
# `ci/features.sh full` also runs most other tests in these configurations.
set -euo pipefail
cd "$(dirname "$0")/.."
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-6}

# These tests mostly wait for the disk, so optimizing the engine again would cost more than it saves.
run_tests() {
    cargo test --locked --no-fail-fast --config profile.test.package.ringwal.opt-level=0 "$@"
}

default=(--test allocations --test fork)
portable=(--test log -- bad_input:: strategy:: tasks::)
if [ "${1:-}" = full ]; then
    default+=(--test log)
    portable=(--lib --test log --test facades)
fi
echo "== default features: no metrics, tracing, simulated disk or internals"
run_tests "${default[@]}"
echo "== without io_uring"
run_tests --no-default-features --features internals "${portable[@]}"
