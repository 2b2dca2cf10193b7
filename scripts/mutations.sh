#!/usr/bin/env bash
# Deliberate bugs, one at a time: some test has to catch each. One build has all bugs, and a name
# switches one on. Prints a table: the first test file that catches each bug, and after how many
# seconds; with ALL=1 it goes on and counts the tests of all files.
# `scripts/mutations.sh NAME...` tries only these bugs. A name begins with the part whose tests have
# to catch it (`tests_of` below); those of no part are the engine's and the key-value log's.
set -euo pipefail
shopt -s inherit_errexit
cd "$(dirname "$0")/.."
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-target}/mutations"
export RUSTFLAGS="${RUSTFLAGS:-} --cfg ringwal_mutations"
export RUST_BACKTRACE=0 RINGWAL_SIM_SECONDS="${RINGWAL_SIM_SECONDS:-10}"
# Some bugs of the hand-over show in one of several thousand schedules.
export RINGWAL_SHUTTLE_ITERATIONS="${RINGWAL_SHUTTLE_ITERATIONS:-50000}"

known=$(grep -rhoE 'mutated\("[a-z_]+"\)' src integrations/*/src | cut -d'"' -f2 | sort -u |
    grep -vx name)
mutations=("$@")
[ ${#mutations[@]} -gt 0 ] || mapfile -t mutations <<<"$known"
for mutation in "${mutations[@]}"; do
    grep -qx "$mutation" <<<"$known" || { echo "there is no mutation $mutation" >&2; exit 2; }
done

# The part that a mutation is in.
part_of() {
    case $1 in
        handover_* | datawal_* | streams_* | openraft_*) echo "${1%%_*}" ;;
        *) echo engine ;;
    esac
}

# Builds tests with these arguments, and prints their programs.
build() {
    # Slower to build than a debug build, and much faster to run.
    CARGO_PROFILE_DEV_OPT_LEVEL=1 cargo test --no-run --message-format=json "$@" |
        sed -n 's/.*"executable":"\([^"]*\)".*/\1/p'
}

# Builds the tests of a part, and prints their programs.
tests_of() {
    local checker
    case $1 in
        handover)
            for checker in loom shuttle; do
                CARGO_TARGET_DIR="$CARGO_TARGET_DIR/$checker" RINGWAL_MODEL=$checker \
                    RUSTFLAGS="$RUSTFLAGS --cfg ringwal_model" build --lib
            done
            ;;
        datawal) build --features sim,datawal --test datawal ;;
        streams) build --features sim,datawal --lib --test stream_simulation --test stream_log ;;
        openraft) build -p ringwal-openraft --test suite ;;
        engine)
            build --features sim,datawal --lib --test simulation --test kv_simulation --test kv \
                --test edges --test fork --test limits --test pauses --test told --test wakeups
            ;;
    esac
}

log=$(mktemp)
trap 'rm -f "$log"' EXIT

# Runs the tests of a part with a mutation, or with none; `caught` lists those that fail. A mutation
# may make a test wait for ever; that test is ended, and listed.
try() {
    caught=()
    local program status filter asked
    mapfile -t asked <<<"${programs[$2]}"
    for program in "${asked[@]}"; do
        status=0 filter=""
        # Of the library's own tests, those of the part.
        [[ ${program##*/} != ringwal-* || $2 == engine ]] || filter=$2
        RINGWAL_MUTATION=$1 timeout 450 "$program" $filter >"$log" 2>&1 || status=$?
        mapfile -t -O ${#caught[@]} caught < <(
            sed -n 's/^test \(.*\) \.\.\. FAILED$/\1/p' "$log" | sort -u
        )
        if [ "$status" -eq 124 ]; then
            caught+=("a test that never ends: $(sed -n \
                's/^test \(.*\) has been running for over .*/\1/p' "$log" | head -1)")
        elif [ "$status" -ne 0 ] && [ ${#caught[@]} -eq 0 ]; then
            caught+=("the tests of $(basename "$program"), which die of it")
        fi
        [ -n "${ALL:-}" ] || [ ${#caught[@]} -eq 0 ] || return 0
    done
}

started=$SECONDS
declare -A programs
for part in $(for mutation in "${mutations[@]}"; do part_of "$mutation"; done | sort -u); do
    programs[$part]=$(tests_of "$part")
    try none "$part"
    if [ ${#caught[@]} -gt 0 ]; then
        echo "these tests fail without any mutation: ${caught[*]}" >&2
        exit 2
    fi
done
echo "built, and tried without any, in $((SECONDS - started)) s"
survived=0
printf '%-34s %7s  %s\n' mutation seconds "caught by"
for mutation in "${mutations[@]}"; do
    started=$SECONDS
    try "$mutation" "$(part_of "$mutation")"
    by="${caught[0]:-SURVIVED}"
    [ ${#caught[@]} -gt 0 ] || survived=$((survived + 1))
    [ ${#caught[@]} -lt 2 ] || by="$by, and $((${#caught[@]} - 1)) more"
    # Show whether the random lives catch it, too: they do not depend on the code's structure.
    for test in "${caught[@]}"; do
        case $test in random_lives* | a_fault_at* | lives_*) by="$by [simulation]" && break ;; esac
    done
    printf '%-34s %7d  %s\n' "$mutation" $((SECONDS - started)) "$by"
done
echo "${#mutations[@]} mutations, $survived survived"
[ "$survived" -eq 0 ]
