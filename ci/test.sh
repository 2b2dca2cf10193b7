#!/usr/bin/env bash
# Runs the tests of the library and the command, with all features. Needs only a Rust toolchain.
# Arguments go to `cargo test`: `--test log` runs one binary, `truncat` the matching tests.
# The summary has the CPU time of the build and of each binary on Linux, and their sum on macOS.
set -euo pipefail
cd "$(dirname "$0")/.."

# Many tests wait for fsync, so one thread per core would leave the CPUs idle.
cores=$(getconf _NPROCESSORS_ONLN 2>/dev/null || echo 2)
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$((cores + 4))}
# On Windows, cargo cannot start a script.
[ "${OS:-}" = Windows_NT ] || export RUSTC_WRAPPER=${RUSTC_WRAPPER-$PWD/ci/rustc-wrapper.sh}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
output=$work/output
: >"$work/samples"

cargo_test() {
    # Bash 3.2 has no BASHPID, so a new shell notes the process id that cargo will have.
    # shellcheck disable=SC2016 # That shell expands them.
    "$BASH" -c 'echo $$ >"$0" && exec "$@"' "$work/pid" \
        cargo test --color never --locked --all-features --no-fail-fast "$@" 2>&1 3>&- 4>&-
}

# Prints the CPU time that cargo and its finished children have used whenever it starts a binary,
# or an empty line if cargo has already exited. A runner could time each binary instead, but
# ci/container.sh needs the only one that cargo allows.
sample_cpu() {
    { grep -aE --line-buffered '^ +(Running|Doc-tests) ' || true; } | while read -r _; do
        LC_ALL=C awk -v hertz="$(getconf CLK_TCK)" '{ print ($14 + $15 + $16 + $17) / hertz }' \
            "/proc/$(cat "$work/pid")/stat" 2>/dev/null || echo
    done
}

status=0
if [ "$(uname)" = Linux ]; then
    { cargo_test "$@" | tee "$output" /dev/fd/4 >&3; } 4>&1 | sample_cpu >"$work/samples"
else
    cargo_test "$@" | tee "$output"
fi 3>&1 || status=$?
# From here on, numbers have a decimal point in every locale.
export LC_ALL=C
times >"$work/times"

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
# Windows does not add the CPU time of a process to its parent's, so the total is unknown there.
total=$(awk -F '[ms ]+' 'NR == 2 { print 60 * ($1 + $3) + $2 + $4 }' "$work/times")
[ "${OS:-}" != Windows_NT ] || total=""
awk -v samples="$work/samples" -v total="$total" '
    function row(time, cpu, name) { printf "%9s %9s  %s\n", time, cpu, name }
    function seconds(cpu) { return sprintf("%.1fs", cpu) }
    BEGIN {
        while ((getline sample <samples) > 0) before[++count] = (sample == "") ? total : sample
        before[count + 1] = total
        row("elapsed", "CPU", "")
        if (count) row("", seconds(before[1]), "the build")
    }
    /^ +Running / { binary = ($2 == "unittests") ? $3 : $2 }
    /^ +Doc-tests / { binary = "doctests of " $2 }
    /^ +(Running|Doc-tests) / && count { n++; cpu = seconds(before[n + 1] - before[n]) }
    # Doctests have two results. The first gets the CPU time of both.
    /^test result:/ { passed += $4; failed += $6; row($NF, cpu, binary); cpu = "" }
    END {
        if (total != "") row("", seconds(total), "in all")
        print passed + 0 " passed, " failed + 0 " failed"
    }' "$output"
[ "$status" -eq 0 ] || echo "cargo test failed with exit code $status; see the output above"
exit "$status"
