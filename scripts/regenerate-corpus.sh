#!/bin/sh
# Writes the golden files in tests/corpus, tests/format/golden_machines and golden_records as this
# version writes them, and lists the changes. The output is deterministic. A committed file may change
# only together with the version of its format.
set -eu
cd "$(dirname "$0")/.."
mkdir -p tests/corpus
RINGWAL_REGENERATE_CORPUS=1 cargo test --quiet --features internals,machine --test format -- this_version_still_writes
git diff --stat -- tests/corpus tests/format/golden_machines tests/format/golden_records
