#!/usr/bin/env bash
# Measures the performance goals with default options, and exits 1 if one is missed. Run it on an
# idle machine. It takes about five minutes after the build, and needs 4 GiB of disk space.
#
#   scripts/bench-gate.sh [DIR]     measures the disk that holds DIR, by default the checkout's
#
# Each figure is the median of five interleaved rounds. BEFORE names an earlier build of the
# ringwal command, whose CPU time per GiB is the reference; without it, that goal is skipped.
set -euo pipefail
if [ $# -gt 1 ] || [ ! -d "${1:-.}" ]; then
    echo "usage: $0 [DIR], where DIR is an existing directory" >&2
    exit 2
fi
dir=$(realpath "${1:-$(dirname "$0")/..}")
before=${BEFORE:+$(realpath "$BEFORE")}
cd "$(dirname "$0")/.."
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-target}
cargo build --quiet --locked --release --features cli
cargo build --quiet --locked --release --manifest-path scripts/compare-peers/Cargo.toml
bin=$CARGO_TARGET_DIR/release
tables=$(mktemp -d)
trap 'rm -rf "$tables"' EXIT
SECONDS=0 missed=0

# measure TABLE COMMAND...: prints the output of a command, and adds it to a table.
measure() {
    echo "== ${*:2}"
    "${@:2}" | tee -a "$tables/$1"
}

# column TABLE COLUMN PATTERN: that column's value in each row that matches the pattern.
column() {
    awk -v name="$2" -v pattern="$3" '
        !at { for (i = 1; i <= NF; i++) if ($i == name) at = i; next }
        $0 ~ pattern { print $at }' "$tables/$1"
}

median() { sort -g | awk '{ values[NR] = $1 } END { print values[int((NR + 1) / 2)] }'; }
lowest() { sort -g | sed -n 1p; }
geometric_mean() { awk '{ sum += log($1) } END { printf "%.2f\n", exp(sum / NR) }'; }

# goal TEXT VALUE COMPARISON
goal() {
    local verdict=met
    if [ -z "$2" ] || ! awk "BEGIN { exit !($2 $3) }"; then
        verdict=MISSED missed=1
    fi
    printf '%-66s %7s  %-8s %s\n' "$1" "$2" "$3" "$verdict"
}

ingest=(bench "$dir" --wide --mode ingest --size "1024,16384" --secs 0.5 --rounds 1 --floors false)
for _ in 1 2 3 4 5; do
    measure ingest "$bin/ringwal" "${ingest[@]}"
    [ -z "$before" ] || measure before "$before" "${ingest[@]}"
done
measure single "$bin/ringwal" bench "$dir" --wide --threads 1 --size 100 --secs 0.4 --rounds 5
measure peers "$bin/compare-peers" "$dir"
measure large "$bin/large-records" "$dir"

printf '\n%-66s %7s  %-8s %s\n' case reached goal verdict
for size in 1024 16384; do
    row="^sustained +$size "
    goal "sustained $size B, of a raw write and sync" "$(column ingest x-raw "$row" | median)" ">= 0.9"
    if [ -z "$before" ]; then
        echo "SKIPPED CPU time per GiB of $size B records: BEFORE is not set"
        continue
    fi
    ratio=$(paste <(column ingest cpu-s/GiB "$row") <(column before cpu-s/GiB "$row") |
        awk '{ printf "%.2f\n", $1 / $2 }' | median)
    goal "  CPU time per GiB, of BEFORE's" "$ratio" "<= 0.8"
done
tasks=$(column peers ringwal '^tasks:[0-9]+:100 +baseline')
goal "16 to 4,000 tasks, of the baseline: geometric mean" "$(geometric_mean <<<"$tasks")" ">= 1.3"
goal "  the lowest of these" "$(lowest <<<"$tasks")" ">= 1.0"
goal "1 thread, of a raw write and sync" "$(column single x-floor '^blocking')" ">= 0.9"
threads=$(for count in 16 64 256; do
    column peers ringwal "^threads:$count:100 +(baseline|raft-engine|okaywal)" | lowest
done | geometric_mean)
goal "16, 64 and 256 threads, of the best peer: geometric mean" "$threads" ">= 1.15"
goal "1,000 tasks with two busy loops, of the baseline" \
    "$(column peers ringwal '^tasks:1000:100:2 +baseline')" ">= 0.9"
goal "p99.9 of try_submit during 64 MiB appends, in microseconds" \
    "$(column large p99.9-us . | median)" "<= 1000"
echo "measured in $SECONDS s"
exit "$missed"
