#!/usr/bin/env bash
# Runs the tests of the library and the command, with all features. Needs only a Rust toolchain.
# Arguments go to `cargo test`: `--test log` runs one binary, `truncat` the matching tests.
set -euo pipefail
cd "$(dirname "$0")/.."

# Many tests wait for fsync, so one thread per core would leave the CPUs idle.
cores=$(getconf _NPROCESSORS_ONLN 2>/dev/null || echo 2)
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$((cores + 4))}
# On Windows, cargo cannot start a script.
[ "${OS:-}" = Windows_NT ] || export RUSTC_WRAPPER=${RUSTC_WRAPPER-$PWD/ci/rustc-wrapper.sh}

output=$(mktemp)
trap 'rm -f "$output"' EXIT
status=0
cargo test --color never --locked --all-features --no-fail-fast "$@" 2>&1 | tee "$output" || status=$?

printf '\n== summary\n'
grep -ao 'SKIPPED .*' "$output" | sort -u || true
# A test that needs Linux is not compiled elsewhere, so it cannot say that it was skipped.
[ "$(uname)" = Linux ] || find tests -name '*.rs' -exec awk '
    /^#!\[cfg\(target_os = "linux"/ { print "SKIPPED " FILENAME ": it needs Linux" }
    /^#\[cfg\((all\()?(target_os = "linux"|ringwal_uring)/ { linux = 1 }
    /^#\[test\]/ { test = 1 }
    /^#/ { next }
    linux && (test || /^mod /) { sub(/[(;].*/, "", $2); print "SKIPPED " FILENAME ", " $2 ": it needs Linux" }
    { linux = test = 0 }' {} +
awk '/^ +Running / { binary = ($2 == "unittests") ? $3 : $2 }
    /^ +Doc-tests / { binary = "doctests of " $2 }
    /^test result:/ { passed += $4; failed += $6; printf "%9s  %s\n", $NF, binary }
    END { print passed + 0 " passed, " failed + 0 " failed" }' "$output"
[ "$status" -eq 0 ] || echo "cargo test failed with exit code $status; see the output above"
exit "$status"
