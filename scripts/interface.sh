#!/usr/bin/env bash
# Checks and records the snapshots in tests/interface.
#
#   scripts/interface.sh             compiles a program that uses every recorded item of the API
#   scripts/interface.sh --complete  also fails if cargo-public-api finds an unrecorded item
#   scripts/interface.sh --record    adds what is new in the API, the command and the metrics
#
# Recording never removes a line. The last two forms build cargo-public-api once, unless it is on
# the PATH. tests/cli/interface.rs checks the snapshots of the command and the metrics.
set -euo pipefail
cd "$(dirname "$0")/.."
export LC_ALL=C
mode=${1:-}
case $mode in
    "" | --complete | --record) ;;
    *) echo "usage: $0 [--complete | --record]" >&2 && exit 2 ;;
esac
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
work=$target/interface
snapshots=tests/interface
PATH=$PATH:$work/bin
mkdir -p "$work"

# compile FEATURE_OPTION SNAPSHOT...: checks the snapshots against the library.
compile() {
    local externs=() file name
    # ci/check.sh runs clippy with the same options, so this reuses its result.
    cargo clippy --locked --quiet --lib "$1" --message-format json-render-diagnostics \
        -- -D warnings >"$work/artifacts.json"
    shift
    for name in ringwal anyhow futures_core; do
        file=$(grep -o "[^\"]*/lib$name-[0-9a-f]*\.rmeta" "$work/artifacts.json" | tail -n 1) &&
            externs+=(--extern "$name=$file" -L "$(dirname "$file")")
    done
    python3 scripts/interface/api.py program "$@" >"$work/program.rs"
    if ! rustc --edition 2024 --crate-type lib --emit metadata --out-dir "$work" \
        --error-format short "${externs[@]}" "$work/program.rs" 2>"$work/errors.txt"; then
        cat "$work/errors.txt"
        echo "These items of the public API were removed or changed:"
        sed -n 's/.*program\.rs:\([0-9]*\):.*/\1p/p' "$work/errors.txt" | sort -un |
            sed -n -f - "$@"
        return 1
    fi
}

check() {
    compile --no-default-features $snapshots/api.txt
    compile --all-features $snapshots/api.txt $snapshots/api-features.txt
}

# facts FEATURES: prints today's API. rustdoc's JSON output is unstable, hence RUSTC_BOOTSTRAP.
facts() {
    RUSTC_BOOTSTRAP=1 cargo rustdoc --locked --quiet --lib --target-dir "$work" --features "$1" \
        -- -Z unstable-options --output-format json --cap-lints allow
    cargo-public-api --rustdoc-json "$work/doc/ringwal.json" --omit blanket-impls |
        python3 scripts/interface/api.py facts
}

if [ -z "$mode" ] && ! command -v python3 >/dev/null; then
    echo "SKIPPED the public API: python3 is missing"
    exit
fi
check
[ -n "$mode" ] || exit 0

command -v cargo-public-api >/dev/null ||
    cargo install --locked --debug --root "$work" cargo-public-api@0.52.0
facts "" >"$work/api.txt"
facts internals >"$work/unstable.txt"
# `sim` turns on `internals`. Its own types are recorded under their names in the crate's root.
facts datawal,machine,metrics,sim,stream,tracing | comm -23 - "$work/unstable.txt" |
    sed -E 's/ringwal::io::(sim::)?(SimDisk|SimFault)/ringwal::\2/g' |
    grep -vE 'ringwal::(io::|format::machine)' |
    sort -u >"$work/api-features.txt"

if [ "$mode" = --record ]; then
    for name in api.txt api-features.txt; do
        sort -u -o $snapshots/$name $snapshots/$name "$work/$name"
    done
    check
    RINGWAL_RECORD_INTERFACE=1 cargo test --locked --all-features --test cli interface::
    git diff --stat -- $snapshots
elif sort -u "$work"/api{,-features}.txt | comm -23 - <(sort -u $snapshots/api*.txt) | grep .; then
    echo "These items are not recorded; run scripts/interface.sh --record"
    exit 1
fi
