#!/usr/bin/env bash
# Runs a benchmark under the rule of the published figures: a run counts if the host of this virtual
# machine took under 5% of its CPU time, by the column `steal` of /proc/stat. Publish that share with
# the figures. A shared host takes up to 4% from a load that wakes its CPUs as often as a log does.
#
#   scripts/quiet-host.sh COMMAND...
#   scripts/quiet-host.sh cargo bench --features cli --bench cases -- replay
#
# A disturbed run is repeated, at most three times. Nothing else causes a repetition, because one
# that depended on the result would select lucky figures. If all four runs are disturbed, publish
# none, and wait for a quieter time. The exit code is that of the last run.
#
# Build the benchmark first, or the build counts as part of the run.
set -euo pipefail

if [ $# -eq 0 ]; then
    sed -n '2,/^set/s/^# \?//p' "$0" >&2
    exit 2
fi

# Prints all ticks so far, and the stolen ones. The time of guests is already in `user` and `nice`.
ticks() {
    local user nice system idle iowait irq softirq steal
    read -r _ user nice system idle iowait irq softirq steal _ </proc/stat
    echo "$((user + nice + system + idle + iowait + irq + softirq + steal)) $steal"
}

for run in 1 2 3 4; do
    before=$(ticks)
    status=0
    "$@" || status=$?
    after=$(ticks)
    all=$((${after% *} - ${before% *}))
    stolen=$((${after#* } - ${before#* }))
    per_mille=$((stolen == 0 ? 0 : 1000 * stolen / all))
    share="run $run: the host took $((per_mille / 10)).$((per_mille % 10))% of the CPU time"
    if [ "$per_mille" -lt 50 ]; then
        echo "QUIET $share" >&2
        break
    fi
    echo "DISTURBED $share" >&2
done
exit "$status"
