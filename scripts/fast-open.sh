#!/usr/bin/env bash
# Measures a fast open of a large log against that of a small one, with a cold cache.
#
#   scripts/fast-open.sh [DIR [SMALL_MIB [LARGE_MIB]]]     (default: ., 400, 4096)
#
# Both logs have 1 KiB records and end with the same tail, TAIL_MIB (default: 16), because a fast
# open reads the last segment. The logs are evicted from the page cache before each open. With
# DROP_CACHES=1, which needs root, the whole machine's caches are dropped, including the inodes.
# RINGWAL names the command, which is built otherwise. ROUNDS is 9 by default.
set -euo pipefail
parent=$(realpath "${1:-.}") sizes=("${2:-400}" "${3:-4096}") tail_mib=${TAIL_MIB:-16}
for mib in "${sizes[@]}"; do
    [[ $# -le 3 && $mib =~ ^[1-9][0-9]*$ && $mib -gt $tail_mib && ${sizes[0]} != "${sizes[1]}" ]] && continue
    echo "usage: $0 [DIR [SMALL_MIB [LARGE_MIB]]], with two different sizes above $tail_mib" >&2
    exit 2
done
cd "$(dirname "$0")/.."
if [ -z "${RINGWAL:-}" ]; then
    cargo build --quiet --locked --release --features cli
    RINGWAL=${CARGO_TARGET_DIR:-target}/release/ringwal
fi
scratch=$(mktemp -d -p "$parent")
trap 'rm -rf "$scratch"' EXIT

# fill LOG MIB: appends that many MiB of records, in new segments of the full size.
fill() {
    "$RINGWAL" append "$1" --generate $(($2 * 1024)) --size 1024 --window 8192 --fast-open \
        --first-segment-bytes 32MiB 2>"$scratch/report" || { cat "$scratch/report" >&2 && false; }
}

# measure MIB NAME OPTION...: opens and closes a log. Notes the recovery time that the log reports
# and the time of the whole process, in seconds.
measure() {
    local log=$scratch/log-$1 file start
    sync "$log"/*
    for file in "$log"/*; do dd if="$file" iflag=nocache count=0 status=none; done
    if [ "${DROP_CACHES:-0}" = 1 ]; then
        echo 3 >/proc/sys/vm/drop_caches
        cat "$RINGWAL" >/dev/null
        "$RINGWAL" --version >/dev/null
    fi
    start=$EPOCHREALTIME
    "$RINGWAL" recover "$log" "${@:3}" 2>"$scratch/report"
    awk -v start="$start" -v end="$EPOCHREALTIME" 'BEGIN { print end - start }' \
        >>"$scratch/$2-process-$1"
    awk '/^took:/ { print $2 }' "$scratch/report" >>"$scratch/$2-recovery-$1"
    grep -q "^records: *$(($1 * 1024)) " "$scratch/report" || { cat "$scratch/report" >&2 && false; }
}

median() {
    sort -g "$1" | awk '{ all[NR] = $1 } END { print all[int((NR + 1) / 2)] }'
}

for mib in "${sizes[@]}"; do
    fill "$scratch/log-$mib" $((mib - tail_mib))
    fill "$scratch/log-$mib" "$tail_mib"
done
for _ in $(seq "${ROUNDS:-9}"); do
    for mib in "${sizes[@]}"; do measure "$mib" fast --fast-open; done
done
# A full open verifies every record.
for mib in "${sizes[@]}"; do measure "$mib" full; done

printf '%-14s %12s %12s %8s\n' seconds "${sizes[0]} MiB" "${sizes[1]} MiB" ratio
for figure in fast-recovery fast-process full-recovery full-process; do
    echo "$figure $(median "$scratch/$figure-${sizes[0]}") $(median "$scratch/$figure-${sizes[1]}")"
done | awk '{ printf "%-14s %12.3f %12.3f %8.2f\n", $1, $2, $3, $3 / ($2 > 0 ? $2 : 0.001) }'
echo "goal: a fast open of the large log takes at most 1.5 times as long"
