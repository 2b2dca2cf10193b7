#!/usr/bin/env bash
# The long runs: fresh seeds, power cuts, mutations, sanitizers and fuzzing. Together they take
# hours. `ci/nightly.sh STEP...` runs only some.
# A step that this machine cannot run prints SKIPPED, and a failed step does not stop the others.
set -euo pipefail
cd "$(dirname "$0")/.."
seed=$(date +%s)

declare -A commands=(
    [properties]="env PROPTEST_RNG_SEED=$seed ci/test.sh"
    [simulation]="env RINGWAL_SIM_SECONDS=600 cargo test --locked --release --features sim --test simulation"
    [archive]="ci/archive.sh 200"
    [archive-seaweedfs]="ci/archive.sh --seaweedfs"
    [archive-azurite]="ci/archive.sh --azurite"
    [archive-model]="env RINGWAL_SIM_FROM=$seed RINGWAL_SIM_SEEDS=100000 PROPTEST_RNG_SEED=$seed RINGWAL_FUZZ_CASES=5000000 cargo test --locked --release -p ringwal-archive --no-default-features --lib"
    [check]="ci/check.sh full"
    [features]="ci/features.sh full"
    [shipping]="env RINGWAL_SHIPPING_KILLS=500 RINGWAL_SHIPPING_SWAPS=100 ci/test.sh --test cli shipping::"
    [alerts]="scripts/alerts.sh"
    [damage]="scripts/damage-table.sh"
    [interface]="scripts/interface.sh --complete"
    [kills]="scripts/kill-cycles.sh 3000"
    [releases]="scripts/releases.sh check"
    [spool]="env RINGWAL_SPOOL_KILLS=2000 cargo test --locked --example spool"
    [handover]="env RINGWAL_SHUTTLE_ITERATIONS=100000 ci/handover.sh"
    [raft]="ci/raft.sh 600"
    [soak]="ci/soak.sh 30m"
    [power-cuts]="scripts/power-cuts.sh"
    [power-cut-mutations]="scripts/power-cuts.sh --prove"
    [mutations]="scripts/mutations.sh"
    [sanitizers]="scripts/sanitize.sh"
    [fuzz]="scripts/fuzz.sh 120"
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
