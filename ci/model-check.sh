#!/usr/bin/env bash
# The hand-off between appenders and the ring thread, under model checkers: each protocol under all
# schedules of two or three threads (loom), and random lives of a whole log under random schedules
# (shuttle). RINGWAL_SHUTTLE_ITERATIONS=100000 runs more of the latter. A failing schedule is kept in
# a file, and the command that repeats it is printed. `ci/model-check.sh loom` runs only loom.
set -euo pipefail
cd "$(dirname "$0")/.."
target="${CARGO_TARGET_DIR:-target}"
export RUST_BACKTRACE="${RUST_BACKTRACE:-0}"

# For as few schedules as the gate tries, optimizing the crate takes longer than it saves.
opt_level=1
[ "${RINGWAL_SHUTTLE_ITERATIONS:-6000}" -gt 1000 ] || opt_level=0

run_tests() {
    local said=$target/model-$1.txt
    mkdir -p "$target"
    # Most of the time is spent in the model checker, so dependencies are always optimized.
    CARGO_TARGET_DIR="$target/model" RINGWAL_MODEL=$1 \
        RUSTFLAGS="${RUSTFLAGS:-} --cfg ringwal_model" \
        cargo test --locked --config 'profile.test.package."*".opt-level=1' --lib "${@:2}" \
        --config "profile.test.package.ringwal.opt-level=$opt_level" model_check 2>&1 |
        tee "$said" || return 1
    grep -qE '^test result: ok\. [1-9]' "$said" || { echo "no test ran" >&2; return 1; }
}

printf '\n== %s\n' "all schedules of a few threads"
run_tests loom
[ "${1:-}" != loom ] || exit 0
printf '\n== %s\n' "many schedules of a whole log, of the waits for a copy, and of a state machine"
if ! run_tests shuttle --features machine; then
    newest=$(find "$target/model" -name 'schedule*.txt' -printf '%T@ %p\n' |
        sort -n | tail -1 | cut -d' ' -f2-)
    echo "to repeat it, with the backtrace of each waiting thread:"
    echo "SHUTTLE_CAPTURE_BACKTRACE=1 RINGWAL_SHUTTLE_REPLAY=$(realpath "${newest:-.}") ci/model-check.sh"
    exit 1
fi
