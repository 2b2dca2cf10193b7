#!/usr/bin/env bash
# Runs every kind of test, with all features. Needs only a Rust toolchain. Arguments go to
# `cargo test`: `ci/test.sh --test log` runs one binary, `ci/test.sh truncat` the matching tests.
set -euo pipefail
cd "$(dirname "$0")/.."

# Many tests wait for fsync, so one thread per core would leave the CPUs idle.
cores=$(getconf _NPROCESSORS_ONLN 2>/dev/null || echo 2)
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$((cores + 4))}

cargo_test=(cargo test --locked --all-features --no-fail-fast)
output=$(mktemp) background_output=$(mktemp) status=0
trap 'rm -f "$output" "$background_output"' EXIT

if [ $# -gt 0 ]; then
    "${cargo_test[@]}" "$@" 2>&1 | tee "$output" || status=$?
else
    "${cargo_test[@]}" --no-run
    # Cargo runs one binary at a time. Those that need only the CPU run while the others wait.
    cpu_bound=() disk_bound=(--lib --bins --examples)
    for main in tests/*/main.rs; do
        name=$(basename "${main%/*}")
        case $name in
            damage | format | simulation) cpu_bound+=(--test "$name") ;;
            *) disk_bound+=(--test "$name") ;;
        esac
    done
    set -m
    nice "${cargo_test[@]}" "${cpu_bound[@]}" </dev/null >"$background_output" 2>&1 &
    background=$!
    set +m
    trap 'kill -- "-$background" 2>/dev/null; exit 130' INT TERM
    "${cargo_test[@]}" "${disk_bound[@]}" 2>&1 | tee "$output" || status=$?
    "${cargo_test[@]}" --doc 2>&1 | tee -a "$output" || status=$?
    wait "$background" || status=$?
    tee -a "$output" <"$background_output"
fi

printf '\n== summary\n'
grep -ao 'SKIPPED .*' "$output" | sort -u || true
awk '/^test result:/ { passed += $4; failed += $6 }
    END { print passed + 0 " passed, " failed + 0 " failed" }' "$output"
[ "$status" -eq 0 ] || echo "cargo test failed with exit code $status; see the output above"
exit "$status"
