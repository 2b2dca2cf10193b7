#!/usr/bin/env bash
# All tests: with all features, with default features, and without io_uring. Uses cargo-nextest if
# it is installed, else cargo test. The examples in the documentation run once. At the end it names
# the tests that were skipped because this machine lacks something.
set -euo pipefail
cd "$(dirname "$0")/.."

say() { printf '\n== %s\n' "$*"; }

skipped=$(mktemp)
tell_skipped() {
    local missing
    # A build without io_uring lacks it on purpose.
    missing=$(grep -v 'this build does not include it' "$skipped" | sort -u) || true
    [ -z "$missing" ] || { say "skipped on this machine" && echo "$missing"; }
    rm -f "$skipped"
}
trap tell_skipped EXIT

# Shows all but the output of the tests that passed.
hide_passed() {
    local line hides=
    while IFS= read -r line; do
        [[ $line != *SKIPPED\ * ]] || echo "SKIPPED ${line#*SKIPPED }" >>"$skipped"
        case $line in
        successes:) hides=1 ;;
        failures: | "test result:"*) hides= ;;
        esac
        [ -n "$hides" ] || printf '%s\n' "$line"
    done
}

if cargo nextest --version >/dev/null 2>&1; then
    run_tests() {
        # It lies there whatever CARGO_TARGET_DIR says.
        local status=0 told=target/nextest/default/tests.xml
        rm -f "$told"
        cargo nextest run --config-file ci/nextest.toml --locked --no-fail-fast "$@" || status=$?
        grep -hoE 'SKIPPED [^<]*' "$told" >>"$skipped" || true
        return "$status"
    }
else
    run_tests() {
        cargo test --locked --lib --bins --tests --no-fail-fast "$@" -- --show-output 2>&1 |
            hide_passed
    }
fi

say "tests with all features"
run_tests --all-features
say "tests with default features"
run_tests
say "tests without io_uring"
run_tests --no-default-features --features internals
say "examples in the documentation"
cargo test --locked --all-features --doc
