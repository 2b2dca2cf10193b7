#!/usr/bin/env bash
# Runs ci/test.sh with imitated pages of 64 KiB, as on some ARM servers. It reuses that script's
# build, and passes its arguments on. Needs Linux with glibc.
set -euo pipefail
cd "$(dirname "$0")/.."
library=$(realpath -m "${CARGO_TARGET_DIR:-target}/large-pages.so")
mkdir -p "${library%/*}"
cc -shared -fPIC -DPAGE_BYTES=65536 -DBUILT_IN='"/debug/"' -o "$library" ci/large-pages.c
LD_PRELOAD=$library ci/test.sh "$@"
