#!/usr/bin/env bash
# Mutation testing: switches on one deliberate bug at a time, and fails unless a test catches it.
# Prints the first test that catches each bug; with ALL=1 it counts all of them.
#
#   scripts/mutations/run.sh [NAME...]     without NAME, all mutations
#
# The bugs are listed in scripts/mutations/mutations.toml. All of them go into one copy of the
# source, each with a switch, so one build serves every mutation. The prefix of a name (kv_,
# streams_, datawal_, machine_, model_, openraft_, consumer_, retention_, replica_, archive_)
# selects the suites to run.
#
# Whole suites take minutes, so the test that scripts/mutations/catchers.txt names runs first.
#
# Checks promise 15.
set -euo pipefail
shopt -s inherit_errexit
cd "$(dirname "$0")/../.."
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}/mutations")
export CARGO_TARGET_DIR CARGO_INCREMENTAL=0
export RUST_BACKTRACE=0 RUST_TEST_THREADS=${RUST_TEST_THREADS:-6}
export RUSTC_WRAPPER=${RUSTC_WRAPPER-$PWD/ci/rustc-wrapper.sh} CARGO_PROFILE_DEV_DEBUG=false
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-1}
# Nobody reads the failing case of a mutation, and a saved one would change later runs.
export PROPTEST_MAX_SHRINK_ITERS=0 PROPTEST_DISABLE_FAILURE_PERSISTENCE=1
# A mutation can make a test hang. A suite counts as hung after a minute plus three times its
# duration without a mutation, so that a slow machine does not count as a catch.
declare -A seconds_max binaries

scratch=$(mktemp -d)
chmod 755 "$scratch" # some tests switch to another user
running=""
trap '[ -z "$running" ] || kill "$running" 2>/dev/null; rm -rf "$scratch"' EXIT

known=$(scripts/mutations/mutate.py copy "$CARGO_TARGET_DIR/source")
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
        kv_* | streams_* | datawal_* | model_* | openraft_* | replica_* | archive_* | machine_*) echo "${1%%_*}" ;;
        consumer_* | retention_*) echo consumers ;;
        *) echo engine ;;
    esac
}

# binary CARGO_ARGUMENT...: builds one test binary and prints its path.
binary() {
    cargo test --quiet --locked --no-run --message-format=json-render-diagnostics "$@" |
        sed -n 's/.*"test":true.*"executable":"\([^"]*\)".*/\1/p'
}

binary_of() {
    local features=default
    case $1 in
        loom | shuttle)
            [ "$1" = loom ] || features=machine
            CARGO_TARGET_DIR="$CARGO_TARGET_DIR/model" RINGWAL_MODEL=$1 \
                RUSTFLAGS="${RUSTFLAGS:-} --cfg ringwal_model" \
                binary --config 'profile.test.package."*".opt-level=1' --lib --features $features
            ;;
        openraft) binary --profile dev -p ringwal-openraft --test suite ;;
        archive) binary --profile dev -p ringwal-archive --no-default-features --lib ;;
        lib) binary --features sim,datawal,machine --lib ;;
        *) binary --features sim,datawal,machine --test "$1" ;;
    esac
}

# Prints the suites of a part, in the order in which they run: a target and its filters on each line.
suites_of() {
    case $1 in
        model) printf '%s model_check\n' loom shuttle ;;
        openraft | archive) echo "$1" ;;
        replica)
            echo lib history::
            echo facades failover::
            echo archive
            echo simulation shipping:: recycling_replica:: shown::
            ;;
        consumers)
            echo simulation consumers::
            echo log consumers:: retention::
            echo lib upkeep::
            echo facades compacted_lag::
            echo archive
            ;;
        datawal) echo facades datawal:: ;;
        machine) printf '%s machine\n' simulation facades format ;;
        streams) printf '%s streams:: space:: batch_cache:: neighbours::\n' lib facades simulation ;;
        kv)
            printf '%s kv::\n' lib facades simulation
            suites_of engine
            ;;
        engine)
            echo lib
            echo fork
            echo log api:: damage_reports:: edge_cases:: fast_open:: get:: idle_watermark:: kind::
            echo format releases::
            echo simulation --skip machine:: --skip shipping::
            echo limits
            echo facades kv:: events::damage:: orphans::
            ;;
    esac
}

# run_suite MUTATION TARGET [FILTER...]: appends the tests that fail to `caught`.
run_suite() {
    local log=$scratch/log status=0 started=$SECONDS failed hung
    mkdir "$scratch/tmp"
    : >"$log"
    TMPDIR=$scratch/tmp RINGWAL_MUTATION=$1 timeout "${seconds_max[${*:2}]:-3600}" \
        "${binaries[$2]}" "${@:3}" >"$log" 2>&1 &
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
        caught+=("${failed[@]/#/$2 }")
    elif [ "$status" -eq 124 ]; then
        hung=$(sed -n 's/^test \(.*\) has been running for over .*/\1/p' "$log" | head -1)
        caught+=("a hang in $2 ${hung:-${*:3}}")
    elif [ "$status" -ne 0 ]; then
        caught+=("a crash of ${*:2}")
    fi
    # The children of a killed test can take a moment to end.
    until rm -rf "$scratch/tmp" 2>/dev/null; do sleep 0.1; done
}

# prepare TARGET [FILTER...]: builds a suite, and exits unless it passes without a mutation.
prepare() {
    local caught=()
    [ -n "${binaries[$1]:-}" ] || binaries[$1]=$(binary_of "$1")
    [ -n "${seconds_max[$*]:-}" ] || run_suite none "$@"
    if [ ${#caught[@]} -gt 0 ]; then
        echo "these tests fail without any mutation: ${caught[*]}" >&2
        exit 2
    fi
}

# try_catcher MUTATION: runs the test that caught it last, if there is one.
try_catcher() {
    local line target test
    line=$(grep "^$1 " scripts/mutations/catchers.txt) || return 0
    read -r _ target test <<<"$line"
    prepare "$target" --exact "$test"
    run_suite "$1" "$target" --exact "$test"
}

# try_suites MUTATION: runs the suites of its part, with more seeds and schedules than usual.
try_suites() {
    local lines line words
    local -x RINGWAL_SIM_SEEDS=${RINGWAL_SIM_SEEDS:-3000}
    # Some races show in only one of several thousand schedules.
    local -x RINGWAL_SHUTTLE_ITERATIONS=${RINGWAL_SHUTTLE_ITERATIONS:-50000}
    mapfile -t lines < <(suites_of "$(part_of "$1")")
    for line in "${lines[@]}"; do
        read -ra words <<<"$line"
        prepare "${words[@]}"
        run_suite "$1" "${words[@]}"
        [ -n "${ALL:-}" ] || [ ${#caught[@]} -eq 0 ] || return 0
    done
}

survived=0
outdated=()
printf '%-34s %7s  %s\n' mutation seconds "caught by"
for mutation in "${mutations[@]}"; do
    started=$SECONDS
    caught=()
    [ -n "${ALL:-}" ] || try_catcher "$mutation"
    if [ ${#caught[@]} -eq 0 ]; then
        try_suites "$mutation"
        [ -n "${ALL:-}" ] || [ ${#caught[@]} -eq 0 ] || outdated+=("$mutation")
    fi
    by="${caught[0]:-SURVIVED}"
    [ ${#caught[@]} -gt 0 ] || survived=$((survived + 1))
    [ ${#caught[@]} -lt 2 ] || by="$by, and $((${#caught[@]} - 1)) more"
    printf '%-34s %7d  %s\n' "$mutation" $((SECONDS - started)) "$by"
done
[ ${#outdated[@]} -eq 0 ] || echo "update scripts/mutations/catchers.txt for: ${outdated[*]}"
echo "${#mutations[@]} mutations, $survived survived"
[ "$survived" -eq 0 ]
