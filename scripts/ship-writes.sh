#!/usr/bin/env bash
# Counts the writes that `ringwal ship` adds to the leader's disk.
#
#   scripts/ship-writes.sh [RINGWAL]
#   scripts/slow-disk/run.sh gp3 scripts/ship-writes.sh
#
# One thread appends one record per batch, with and without a follower, and never waits for the
# follower. The leader is in RINGWAL_BENCH_DIR, or else in target/. The replica is in /dev/shm, so
# its writes do not count. The counts are for the whole device, which must be otherwise idle.
#
# RINGWAL is the command to measure. By default, it is built from this checkout.
set -euo pipefail
cd "$(dirname "$0")/.."

target=${CARGO_TARGET_DIR:-target}
ringwal=${1:-$target/release/ringwal}
[ $# -gt 0 ] || cargo build --release --locked --features cli

disk=${RINGWAL_BENCH_DIR:-$target}
counters=/sys/dev/block/$(findmnt --raw --noheadings --output MAJ:MIN --target "$disk")/stat
if [ ! -r "$counters" ]; then
    echo "Linux counts no writes for $disk; set RINGWAL_BENCH_DIR to a directory on ext4 or xfs" >&2
    exit 2
fi
work=$(mktemp -d -p "$disk")
memory=$(mktemp -d -p /dev/shm)
follower=''
trap '[ -z "$follower" ] || kill "$follower"; rm -rf "$work" "$memory"' EXIT
follow=("$ringwal" follow "$memory/replica" --name standby)
ship=("$ringwal" ship "$work/log")

# The kernel also counts each request for a flush as a write.
device_writes() {
    awk '{ print $5 - $16 }' "$counters"
}

append() {
    if ! "$ringwal" append "$work/log" --window 1 2>"$memory/report"; then
        cat "$memory/report" >&2
        return 1
    fi
}

busy() {
    seq 3000
}

pausing() {
    for number in {1..200}; do
        echo "$number"
        sleep 0.02
    done
}

# Sets `writes` for the load $1 on a new log, which is `alone` or `followed`.
measure() {
    rm -rf "$work/log" "$memory/replica"
    append </dev/null
    if [ "$2" = followed ]; then
        "${follow[@]}" --once -- "${ship[@]}" >/dev/null
        "${follow[@]}" -- "${ship[@]}" >/dev/null &
        follower=$!
    fi
    sync --file-system "$work"
    local before
    before=$(device_writes)
    "$1" | tee "$memory/records" | append
    writes=$(($(device_writes) - before))

    "$ringwal" dump --format raw "$work/log" | cmp - "$memory/records"
    if [ "$2" = followed ]; then
        kill "$follower"
        wait "$follower"
        follower=''
        "${follow[@]}" --once -- "${ship[@]}" >/dev/null
        "$ringwal" dump --format raw "$memory/replica" | cmp - "$memory/records"
    fi
}

for load in busy pausing; do
    for _ in {1..5}; do
        measure "$load" alone
        alone=$writes
        measure "$load" followed
        records=$(wc -l <"$memory/records")
        extra=$((100 * (writes - alone) / records))
        echo "$load: $extra extra writes per 100 batches; $writes and $alone writes in all"
    done
done
