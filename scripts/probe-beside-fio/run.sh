#!/usr/bin/env bash
# Runs `ringwal probe` beside fio on the imitated disks gp3 and 4ms, and fails if the rates of a
# direct, a buffered or the Raft row, or on gp3 the bandwidths, differ by more than 15%. Each figure
# is the median of three rounds, in which the two tools alternate.
#
# It needs fio, and what scripts/slow-disk/run.sh needs. RINGWAL names a command to use instead of a
# release build of this checkout.
set -euo pipefail
cd "$(dirname "$0")/../.."
[ $# -eq 0 ] || { echo "usage: $0" >&2 && exit 2; }
skip() { echo "SKIPPED the probe beside fio: $1" && exit 0; }
command -v fio >/dev/null || skip "install the package fio"
[ -e /dev/fuse ] || skip "it needs /dev/fuse"
[ -e /dev/loop-control ] || skip "it needs /dev/loop-control"
[ "$EUID" -eq 0 ] || sudo -n true 2>/dev/null || skip "it needs root or sudo"
# shellcheck source=ci/python.sh
. ci/python.sh
if [ -z "${RINGWAL:-}" ]; then
    cargo build --locked --release --features cli --bin ringwal
    RINGWAL=${CARGO_TARGET_DIR:-target}/release/ringwal
fi

status=0
for profile in gp3 4ms; do
    scripts/slow-disk/run.sh $profile python3 scripts/probe-beside-fio/compare.py "$RINGWAL" || status=1
done
exit $status
