#!/usr/bin/env bash
# Checks and records the snapshots in tests/interface.
#
#   scripts/interface/run.sh             compiles a program that uses every recorded item of the API
#   scripts/interface/run.sh --openraft  does the same for the openraft integration
#   scripts/interface/run.sh --complete  also fails if --record would add anything
#   scripts/interface/run.sh --record    adds what is new in the API, the command and the metrics
#
# Recording only adds lines, so that a removal is deliberate. The last two forms build cargo-public-api once, unless it is on
# the PATH. tests/cli/interface.rs checks the snapshots of the command and the metrics.
set -euo pipefail
cd "$(dirname "$0")/../.."
export LC_ALL=C
mode=${1:-}
case $mode in
    "" | --openraft | --complete | --record) ;;
    *) echo "usage: $0 [--openraft | --complete | --record]" >&2 && exit 2 ;;
esac
# shellcheck source=ci/python.sh
. ci/python.sh
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
work=$target/interface
snapshots=tests/interface
PATH=$PATH:$work/bin
mkdir -p "$work"

# compile 'CARGO_OPTION...' SNAPSHOT...: checks the snapshots against the libraries.
compile() {
    local externs=() options file name
    read -ra options <<<"$1"
    # ci/check.sh and ci/raft.sh run clippy with the same options, so this reuses their results.
    cargo clippy --locked --quiet "${options[@]}" --message-format json-render-diagnostics \
        -- -D warnings >"$work/artifacts.json"
    shift
    for name in ringwal anyhow futures_core openraft ringwal_openraft; do
        # A library's unit tests have an artifact of the same name, which is empty.
        file=$(grep -v '"test":true},"features"' "$work/artifacts.json" |
            grep -o "[^\"]*/lib$name-[0-9a-f]*\.rmeta" | tail -n 1) &&
            externs+=(--extern "$name=$file")
    done
    # Cargo gives each crate a directory of its own.
    while read -r file; do
        externs+=(-L "dependency=${file%/*}")
    done < <(grep -oE '[^"]+\.(rmeta|so|dylib)"' "$work/artifacts.json")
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
    compile '--lib --no-default-features' $snapshots/api.txt
    compile '--lib --all-features' $snapshots/api.txt $snapshots/api-features.txt
}

check_openraft() {
    compile '-p ringwal-openraft -p ringwal-raft-kv --all-targets' $snapshots/api-openraft.txt
}

# facts FEATURES [PACKAGE]: prints today's API.
# rustdoc's JSON output is unstable, hence RUSTC_BOOTSTRAP.
facts() {
    local package=${2:-ringwal}
    RUSTC_BOOTSTRAP=1 cargo rustdoc --locked --quiet --lib --target-dir "$work" --features "$1" \
        --package "$package" -- -Z unstable-options --output-format json --cap-lints allow
    cargo-public-api --rustdoc-json "$work/doc/${package//-/_}.json" --omit blanket-impls |
        python3 scripts/interface/api.py facts
}

if [ "$mode" = --openraft ]; then
    check_openraft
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
facts "" ringwal-openraft >"$work/api-openraft.txt"

if [ "$mode" = --record ]; then
    for name in api.txt api-features.txt api-openraft.txt; do
        sort -u -o $snapshots/$name $snapshots/$name "$work/$name"
    done
    check
    check_openraft
    RINGWAL_RECORD_INTERFACE=1 cargo test --locked --all-features --test cli interface::
    git diff --stat -- $snapshots
elif sort -u "$work"/api*.txt | comm -23 - <(sort -u $snapshots/api*.txt) | grep .; then
    echo "These items are not recorded; run scripts/interface/run.sh --record"
    exit 1
else
    RINGWAL_COMPLETE_INTERFACE=1 ci/test.sh --test cli interface::
fi
