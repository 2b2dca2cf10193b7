#!/bin/sh
# Damages logs of several shapes in every way, and prints the outcomes as a table. Covers every
# place; `scripts/damage-table.sh 50` covers 50 places of each kind and shape.
set -eu
cd "$(dirname "$0")/.."
export RINGWAL_DAMAGE_PLACES="${1:-all}"
export RINGWAL_DAMAGE_SEED="${RINGWAL_DAMAGE_SEED:-$(date +%s)}"
exec cargo test --locked --quiet --all-features --test damage nothing_with_a_witness -- --nocapture
