#!/usr/bin/env bash
# Runs ci/test.sh as in a default container: without root, and with io_uring denied. It reuses that
# script's build, and passes its arguments on. Only the tests are restricted; cargo runs as the
# caller. Needs Linux and a C compiler.
set -euo pipefail
cd "$(dirname "$0")/.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
runner=$target/container
mkdir -p "$target"
cc -Wall -Wextra -o "$runner" ci/container.c
# A runner that does not work is a failure, and no reason to skip.
"$runner" true
for dir in "$PWD" "$target" "${TMPDIR:-/tmp}"; do
    if ! "$runner" test -x "$dir"; then
        echo "SKIPPED the tests without root: the user nobody cannot enter $dir"
        exit 0
    fi
done
ci/test.sh --config "target.'cfg(unix)'.runner = ['''$runner''']" "$@"
