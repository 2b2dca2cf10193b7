#!/usr/bin/env bash
# Builds the earlier releases from their commits, and uses them. Needs the git history.
#
#   scripts/releases.sh golden   writes the golden directories that tests/releases lacks
#   scripts/releases.sh check    kills each release while it appends, then upgrades, extends and
#                                verifies its log with the current command; tests the lock both ways
#
# RELEASES_DIR keeps the builds (default: target/releases). RINGWAL names the current command, which
# is built otherwise. KILLS is the number of kills of each release (default: 20).
set -euo pipefail
cd "$(dirname "$0")/.."
work=$(realpath -m "${RELEASES_DIR:-target/releases}")
# The commit of each format.
commits=([1]=5a835a48 [2]=a52bf6c)

fail() {
    echo "releases.sh: $*" >&2
    exit 1
}

# build FORMAT BINARY: builds a binary of that format's release as $work/BINARY-rFORMAT.
build() {
    local source=$work/r$1
    if [ ! -d "$source" ]; then
        mkdir -p "$source"
        git archive "${commits[$1]}" | tar -x -C "$source"
    fi
    cp scripts/releases/golden.rs "$source/src/bin/"
    CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0 cargo rustc --quiet --locked --features cli \
        --manifest-path "$source/Cargo.toml" --target-dir "$work/target" --bin "$2" -- --cfg "format_$1"
    cp "$work/target/debug/$2" "$work/$2-r$1"
}

golden() {
    local target=tests/releases/format-$1
    [ ! -e "$target" ] || return 0
    build "$1" golden
    "$work/golden-r$1" "$target"
    # A lock file holds only a process id, and a spare of zeros says nothing.
    find "$target" \( -name '*lock' -o -name 'spare-0*' \) -delete
}

# hold COMMAND DIR ARGUMENT...: starts a writer, and returns once it has acknowledged a record.
hold() {
    rm -f "$scratch/acks"
    "$1" append "$2" --generate 1000000000 --acks --segment-bytes 65536 "${@:3}" \
        >"$scratch/acks" 2>/dev/null &
    writer=$!
    until [ -s "$scratch/acks" ]; do
        kill -0 "$writer" || fail "$1 did not start"
        sleep 0.02
    done
}

kill_writer() {
    kill -KILL "$writer"
    wait "$writer" 2>/dev/null || true
    writer=""
    # The kill may have cut the last line short.
    grep -E '^[0-9]+ [0-9a-f]{16}$' "$scratch/acks" >>"$scratch/acked"
}

# refuses WORDS COMMAND...: the command must fail with a message that matches WORDS.
refuses() {
    if "${@:2}" >"$scratch/message" 2>&1 </dev/null; then fail "this succeeded: ${*:2}"; fi
    grep -qE "$1" "$scratch/message" || fail "${*:2}: $(cat "$scratch/message")"
}

check() {
    local old=$work/ringwal-r$1 log=$scratch/log round missing
    [ -x "$old" ] || build "$1" ringwal
    for round in $(seq "${KILLS:-20}"); do
        rm -rf "$log" "$scratch/acked"
        hold "$old" "$log" --threads $((1 + round % 4))
        refuses 'lock|in use' "$RINGWAL" append "$log"
        "$RINGWAL" verify "$log" >/dev/null
        sleep "0.$((RANDOM % 3))$((RANDOM % 10))"
        kill_writer
        "$old" dump "$log" --format digest >"$scratch/before" 2>/dev/null
        hold "$RINGWAL" "$log"
        refuses 'lock|in use' "$old" append "$log"
        kill_writer
        "$RINGWAL" append "$log" --generate 100 --acks >>"$scratch/acked" 2>/dev/null
        "$RINGWAL" verify "$log" >/dev/null
        "$RINGWAL" dump "$log" --format digest | sort >"$scratch/after"
        missing=$(sort -u "$scratch/acked" "$scratch/before" | comm -23 - "$scratch/after" | wc -l)
        [ "$missing" = 0 ] || fail "format $1: $missing records are missing or changed"
        if [ "$1" = 1 ]; then
            refuses 'version 3' "$old" append "$log"
        else
            "$old" dump "$log" --format digest | sort | cmp - "$scratch/after"
        fi
    done
    echo "format $1: $round killed logs were extended, and no record was lost"
}

case ${1:-} in
    golden)
        for format in "${!commits[@]}"; do golden "$format"; done
        ;;
    check)
        if [ -z "${RINGWAL:-}" ]; then
            cargo build --quiet --locked --features cli
            RINGWAL=${CARGO_TARGET_DIR:-target}/debug/ringwal
        fi
        scratch=$(mktemp -d) writer=""
        trap '[ -z "$writer" ] || kill -KILL "$writer"; rm -rf "$scratch"' EXIT
        for format in "${!commits[@]}"; do check "$format"; done
        ;;
    *)
        echo "usage: $0 golden|check" >&2
        exit 2
        ;;
esac
