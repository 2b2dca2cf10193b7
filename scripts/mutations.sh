#!/usr/bin/env bash
# Mutation testing: switches on one deliberate bug at a time, and fails unless a test catches it.
# Prints the first test that catches each bug; with ALL=1 it counts all of them.
#
#   scripts/mutations.sh [NAME...]     without NAME, all mutations
#
# The bugs are listed in scripts/mutations.toml. All of them go into one copy of the source, each
# with a switch, so one build serves every mutation. The prefix of a name (kv_, streams_, datawal_,
# machine_, handover_, openraft_, consumer_, retention_, replica_, archive_) selects the tests to run.
set -euo pipefail
shopt -s inherit_errexit
cd "$(dirname "$0")/.."
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}/mutations")
export CARGO_TARGET_DIR CARGO_INCREMENTAL=0
export RUST_BACKTRACE=0 RUST_TEST_THREADS=${RUST_TEST_THREADS:-6}
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-1} RINGWAL_SIM_SEEDS=${RINGWAL_SIM_SEEDS:-3000}
# Some bugs of the hand-over show in one of several thousand schedules.
export RINGWAL_SHUTTLE_ITERATIONS=${RINGWAL_SHUTTLE_ITERATIONS:-50000}
# A mutation can make a test hang. A suite counts as hung after a minute plus three times its
# duration without a mutation, so that a slow machine does not count as a catch.
declare -A seconds_max

scratch=$(mktemp -d)
chmod 755 "$scratch" # some tests switch to another user
running=""
trap '[ -z "$running" ] || kill "$running" 2>/dev/null; rm -rf "$scratch"' EXIT

known=$(scripts/mutate.py copy "$CARGO_TARGET_DIR/source")
cd "$CARGO_TARGET_DIR/source"

mutations=("$@")
[ ${#mutations[@]} -gt 0 ] || mapfile -t mutations <<<"$known"
for mutation in "${mutations[@]}"; do
    grep -qxF -- "$mutation" <<<"$known" && continue
    echo "there is no mutation '$mutation'; the mutations are: ${known//$'\n'/ }" >&2
    exit 2
done

part_of() {
    case $1 in
        kv_* | streams_* | datawal_* | handover_* | openraft_* | replica_* | archive_* | machine_*) echo "${1%%_*}" ;;
        consumer_* | retention_*) echo consumers ;;
        *) echo engine ;;
    esac
}

# binary CARGO_ARGUMENT...: builds one test binary and prints its path.
binary() {
    cargo test --locked --no-run --message-format=json-render-diagnostics "$@" |
        sed -n 's/.*"test":true.*"executable":"\([^"]*\)".*/\1/p'
}

# suite TARGET [FILTER...]: prints a line with the binary of a test target and its filters.
suite() {
    local target=--test=$1 path
    [ "$1" != lib ] || target=--lib
    path=$(binary --features sim,datawal,machine "$target")
    (IFS=$'\t' && echo "$path${2:+$'\t'}${*:2}")
}

# Prints the suites of a part, in the order in which they run.
suites_of() {
    local checker features path
    case $1 in
        handover)
            for checker in loom shuttle; do
                features=default
                [ "$checker" = loom ] || features=machine
                path=$(CARGO_TARGET_DIR="$CARGO_TARGET_DIR/$checker" RINGWAL_MODEL=$checker \
                    RUSTFLAGS="${RUSTFLAGS:-} --cfg ringwal_model" \
                    binary --config 'profile.test.package."*".opt-level=1' --lib --features $features)
                echo "$path"$'\t'handover
            done
            ;;
        openraft) binary --profile dev -p ringwal-openraft --test suite ;;
        archive) binary -p ringwal-archive --no-default-features --lib ;;
        replica)
            suites_of archive
            suite simulation shipping::
            ;;
        consumers)
            suite simulation consumers::
            suite log consumers:: retention::
            suite lib upkeep::
            suites_of archive
            ;;
        datawal) suite facades datawal:: ;;
        machine) for target in simulation facades format; do suite "$target" machine; done ;;
        streams) for target in lib facades simulation; do suite "$target" streams:: space::; done ;;
        kv)
            for target in lib facades simulation; do suite "$target" kv::; done
            suites_of engine
            ;;
        engine)
            suite lib
            suite fork
            suite log damage_reports:: edge_cases:: fast_open:: idle_watermark:: kind::
            suite format releases::
            suite simulation --skip machine:: --skip shipping::
            suite limits
            suite facades kv::
            ;;
    esac
}

# run_suite MUTATION BINARY [FILTER...]: appends the tests that fail to `caught`.
run_suite() {
    local log=$scratch/log status=0 started=$SECONDS failed
    mkdir "$scratch/tmp"
    : >"$log"
    TMPDIR=$scratch/tmp RINGWAL_MUTATION=$1 timeout "${seconds_max[${*:2}]:-3600}" "${@:2}" \
        >"$log" 2>&1 &
    running=$!
    while kill -0 "$running" 2>/dev/null; do
        [ -n "${ALL:-}" ] || ! grep -qa '^test .* FAILED$' "$log" || kill "$running" 2>/dev/null || true
        sleep 0.1
    done
    wait "$running" || status=$?
    running=""
    [ "$1" != none ] || seconds_max[${*:2}]=$((60 + 3 * (SECONDS - started)))
    mapfile -t failed < <(sed -n 's/^test \(.*\) \.\.\. FAILED$/\1/p' "$log")
    if [ ${#failed[@]} -gt 0 ]; then
        caught+=("${failed[@]}")
    elif [ "$status" -eq 124 ]; then
        caught+=("a hang in $(sed -n 's/^test \(.*\) has been running for over .*/\1/p' "$log" | head -1)")
    elif [ "$status" -ne 0 ]; then
        caught+=("a crash of ${2##*/}")
    fi
    # The children of a killed test can take a moment to end.
    until rm -rf "$scratch/tmp" 2>/dev/null; do sleep 0.1; done
}

# try MUTATION PART: sets `caught` to the tests that fail.
try() {
    local lines line words
    caught=()
    mapfile -t lines <<<"${suites[$2]}"
    for line in "${lines[@]}"; do
        IFS=$'\t' read -ra words <<<"$line"
        # Parts share suites, and one run without a mutation is enough.
        [ "$1" != none ] || [ -z "${seconds_max[${words[*]}]:-}" ] || continue
        run_suite "$1" "${words[@]}"
        [ -n "${ALL:-}" ] || [ ${#caught[@]} -eq 0 ] || return 0
    done
}

declare -A suites
for part in $(for mutation in "${mutations[@]}"; do part_of "$mutation"; done | sort -u); do
    suites[$part]=$(suites_of "$part")
    try none "$part"
    if [ ${#caught[@]} -gt 0 ]; then
        echo "these tests fail without any mutation: ${caught[*]}" >&2
        exit 2
    fi
done
echo "built and passed without a mutation in $SECONDS s"

survived=0
printf '%-34s %7s  %s\n' mutation seconds "caught by"
for mutation in "${mutations[@]}"; do
    started=$SECONDS
    try "$mutation" "$(part_of "$mutation")"
    by="${caught[0]:-SURVIVED}"
    [ ${#caught[@]} -gt 0 ] || survived=$((survived + 1))
    [ ${#caught[@]} -lt 2 ] || by="$by, and $((${#caught[@]} - 1)) more"
    printf '%-34s %7d  %s\n' "$mutation" $((SECONDS - started)) "$by"
done
echo "${#mutations[@]} mutations, $survived survived"
[ "$survived" -eq 0 ]
