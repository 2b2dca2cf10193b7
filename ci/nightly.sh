#!/usr/bin/env bash
# The long runs: fresh seeds, power cuts, mutations, sanitizers and fuzzing. Together they take
# hours. `ci/nightly.sh STEP...` runs only some, and PERCENT=n shortens each to n% of its length.
# A step that this machine cannot run prints SKIPPED, and a failed step does not stop the others.
set -euo pipefail
cd "$(dirname "$0")/.."
seed=$(date +%s) percent=${PERCENT:-100}
if [[ ! $percent =~ ^[1-9][0-9]{0,3}$ ]]; then
    echo "PERCENT must be a number from 1 to 9999" >&2
    exit 2
fi
scaled() { echo $((($1 * percent + 99) / 100)); }
damage_places=all
[ "$percent" -ge 100 ] || damage_places=$(scaled 2000)

# slow_benchmarks PROFILE CASE...
# shellcheck disable=SC2317,SC2329 # It is called through the table below.
slow_benchmarks() {
    if [ "$EUID" -ne 0 ] || [ ! -e /dev/fuse ] || [ ! -e /dev/loop-control ]; then
        echo "SKIPPED benchmarks on $1: they need root, /dev/fuse and /dev/loop-control"
        return
    fi
    scripts/slow-disk/run.sh "$1" cargo bench --locked --features cli --bench cases -- "${@:2}"
}

declare -A commands=(
    [properties]="env RINGWAL_FULL_TESTS=1 PROPTEST_RNG_SEED=$seed PROPTEST_CASES=$(scaled 256) ci/test.sh"
    [simulation]="env RINGWAL_SIM_SECONDS=$(scaled 600) ci/test.sh --test simulation"
    [archive]="ci/archive.sh $(scaled 200)"
    [archive-seaweedfs]="ci/archive.sh --seaweedfs"
    [archive-azurite]="ci/archive.sh --azurite"
    [archive-model]="env RINGWAL_SIM_FROM=$seed RINGWAL_SIM_SEEDS=$(scaled 100000) PROPTEST_RNG_SEED=$seed RINGWAL_FUZZ_CASES=$(scaled 5000000) cargo test --locked -p ringwal-archive --no-default-features --lib"
    [as-root]="env RINGWAL_DROP_CACHES=1 ci/test.sh"
    [bank]="env RINGWAL_BANK_SEED=$seed ci/bank.sh $(scaled 100)"
    [benchmarks]="cargo bench --locked --features cli --bench cases"
    [benchmarks-4ms]="slow_benchmarks 4ms loads"
    [benchmarks-gp3]="slow_benchmarks gp3 loads ingest-consumer backlog beside compaction standby puts"
    [check]="ci/check.sh full"
    [container]="ci/container.sh"
    [container-runtimes]="scripts/container-runtimes.sh"
    [features]="ci/features.sh full"
    [shipping]="env RINGWAL_SHIPPING_KILLS=$(scaled 500) RINGWAL_SHIPPING_SWAPS=$(scaled 100) ci/test.sh --test cli shipping::"
    [alerts]="scripts/alerts/run.sh"
    [damage]="env RINGWAL_FULL_TESTS=1 RINGWAL_DAMAGE_SEED=$seed RINGWAL_DAMAGE_PLACES=$damage_places cargo test --locked --all-features --test damage nothing_with_a_witness -- --nocapture"
    [damage-combined]="env RINGWAL_DAMAGE_SEED=$seed RINGWAL_DAMAGE_TRIALS=$(scaled 20000) ci/test.sh --test damage combined -- --nocapture"
    [datawal-import]="env ROUNDS=$(scaled 300) SEED=$seed scripts/datawal-import/run.sh"
    [datawal-suite]="scripts/datawal-suite.sh"
    [interface]="scripts/interface/run.sh --complete"
    [kills]="env RINGWAL_KILL_SEED=$seed RINGWAL_KILL_CYCLES=$(scaled 3000) cargo test --locked --all-features --test kill killed_writers -- --nocapture"
    [machine-crates]="env VALUES=$(scaled 10000) SEED=$seed scripts/machine-crates/run.sh"
    [probe]="scripts/probe-beside-fio/run.sh"
    [releases]="scripts/releases/run.sh check"
    [space]="cargo test --locked --all-features --test cli space::followed_logs -- --ignored --nocapture"
    [spool]="env RINGWAL_SPOOL_KILLS=$(scaled 2000) cargo test --locked --all-features --example spool"
    [system-calls]="scripts/system-calls.sh"
    [model-check]="env RINGWAL_SHUTTLE_ITERATIONS=$(scaled 100000) ci/model-check.sh"
    [raft]="ci/raft.sh $(scaled 600)"
    [soak]="ci/soak.sh $(scaled 1800)s"
    [power-cuts]="env POINTS=$(scaled 1000) scripts/power-cuts/run.sh"
    [power-cut-mutations]="scripts/power-cuts/run.sh --prove"
    [mutations]="scripts/mutations/run.sh"
    [sanitizers]="scripts/sanitize.sh"
    [fuzz]="scripts/fuzz.sh $(scaled 120)"
    [file-systems]="scripts/file-systems.sh"
    [large-pages]="ci/large-pages.sh"
    [like-macos]="scripts/like-macos.sh"
    [old-kernels]="scripts/old-kernels.sh"
    [other-targets]="scripts/other-targets.sh"
    [package]="ci/package.sh"
    [pauses]="ci/pauses.py"
    [waits]="env RINGWAL_WAIT_PASSES=$(scaled 100) ci/test.sh --lib tests::waits::"
)
mapfile -t all < <(printf '%s\n' "${!commands[@]}" | sort)
[ $# -gt 0 ] || set -- "${all[@]}"
for step in "$@"; do
    if [ -z "$step" ] || [ -z "${commands[$step]:-}" ]; then
        echo "there is no step '$step'; the steps are: ${all[*]}" >&2
        exit 2
    fi
done

output=$(mktemp)
trap 'rm -f "$output"' EXIT
summary="" status=0
for step in "$@"; do
    read -ra command <<<"${commands[$step]}"
    printf '\n== %s: %s\n' "$step" "${command[*]}"
    started=$SECONDS result=ok
    "${command[@]}" 2>&1 | tee "$output" || { result=FAILED status=1; }
    summary+="$step: $result after $((SECONDS - started)) s"$'\n'
    skipped=$(grep -ao 'SKIPPED .*' "$output" | sort -u | sed 's/^/    /') || true
    summary+=${skipped:+$skipped$'\n'}
done
printf '\n== summary\n%s' "$summary"
exit "$status"
