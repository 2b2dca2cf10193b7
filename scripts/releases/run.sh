#!/usr/bin/env bash
# Builds the earlier releases from their commits, and uses them. Needs the git history.
#
#   scripts/releases/run.sh golden           writes the golden directories that tests/releases lacks
#   scripts/releases/run.sh check [PART...]  runs these parts, or all of them:
#       RELEASE   kills that release while it appends, then upgrades, extends and verifies its log
#                 with the current command; tests the lock both ways
#       mixed     upgrades a pair of the last release in both orders, and a store and streams with the
#                 standby first; lets that release and this one alternate as followers, consumers,
#                 writers, state machines and archivers
#
# RELEASES_DIR keeps the builds (default: target/releases). RINGWAL and RINGWAL_ARCHIVE name the
# current commands, which are built otherwise. KILLS is the number of kills of each release
# (default: 20).
#
# Checks promise 26.
set -euo pipefail
cd "$(dirname "$0")/../.."
work=$(realpath -m "${RELEASES_DIR:-target/releases}")
# The commit of the last release, and of each that introduced a stored format, by its place among all
# releases. docs/upgrading.md lists the formats.
commits=(
    [1]=5a835a48 [2]=a52bf6c [3]=3816483e [4]=bf14c942 [5]=5b55982d [6]=29124881 [7]=3d2414f6
    [8]=3868c365 [19]=da767ce5 [20]=006ba312 [21]=51c0a373 [22]=785d9985 [23]=63695d5d
    [24]=2178cf04
)
last=24
export CARGO_PROFILE_DEV_DEBUG=0
# Earlier releases deny lints that later compilers have extended.
export RUSTFLAGS="${RUSTFLAGS:-} --cap-lints allow"

fail() {
    echo "$0: $*" >&2
    exit 1
}

# source_of RELEASE: prints the directory of its source.
source_of() {
    if [ ! -d "$work/r$1" ]; then
        mkdir -p "$work/r$1"
        git archive "${commits[$1]}" | tar -x -C "$work/r$1"
    fi
    # Otherwise cargo takes the release for a member of this workspace.
    grep -qxF '[workspace]' "$work/r$1/Cargo.toml" || printf '\n[workspace]\n' >>"$work/r$1/Cargo.toml"
    # Sources with the same version share their files in the target directory, and cargo tells them
    # apart only by their times.
    touch "$work/r$1/src/lib.rs"
    echo "$work/r$1"
}

# build RELEASE BINARY: builds a binary of that release as $work/BINARY-rRELEASE, if it is missing.
build() {
    local source package=ringwal
    [ ! -x "$work/$2-r$1" ] || return 0
    source=$(source_of "$1")
    [ "$2" != ringwal-archive ] || package=$2
    cp scripts/releases/golden.rs "$source/src/bin/"
    CARGO_INCREMENTAL=0 cargo rustc --quiet --locked --features cli --package "$package" \
        --manifest-path "$source/Cargo.toml" --target-dir "$work/target" --bin "$2" -- --cfg "format_$1"
    cp "$work/target/debug/$2" "$work/$2-r$1"
}

# program NAME SOURCE OUTPUT OPTION...: builds scripts/releases/NAME.rs as $work/OUTPUT, with the
# library in SOURCE. FEATURES names further features of the library.
program() {
    local features="" libraries=() file target=$work/target
    # This source may have the last release's version, and cargo would then take one for the other.
    [ "$2" != . ] || target=${CARGO_TARGET_DIR:-target}
    if grep -q '^machine = ' "$2/Cargo.toml"; then features=machine,serde/derive; fi
    CARGO_INCREMENTAL=0 cargo build --quiet --locked --lib --no-default-features \
        --features "$features ${FEATURES:-}" --manifest-path "$2/Cargo.toml" --target-dir "$target" \
        --message-format json-render-diagnostics >"$scratch/artifacts"
    # Cargo gives each crate a directory of its own.
    while read -r file; do
        libraries+=(-L "dependency=${file%/*}")
        if [[ $file =~ /lib(ringwal|serde)(-[0-9a-f]+)?\.[a-z]+$ ]]; then
            libraries+=(--extern "${BASH_REMATCH[1]}=$file")
        fi
    done < <(grep -oE '[^"]+\.(rlib|rmeta|so|dylib)"' "$scratch/artifacts" | tr -d '"')
    rustc --edition 2024 -o "$work/$3" "${@:4}" "${libraries[@]}" "scripts/releases/$1.rs"
}

# packed WRITER ARCHIVER LOG: writes a log of numbers, and LOG-archive, whose first 1,024 entries
# exist only in a pack. The last record is not archived.
packed() {
    local store=$3-archive number
    echo 1 | "$1" append "$3" 2>/dev/null
    "$2" run "$3" "file://$store" --interval 1ms >/dev/null &
    writer=$!
    for number in $(seq 2 10000); do
        [ ! -e "$store/log/00000000000000001025" ] || break
        echo "$number"
        sleep 0.02
    done | "$1" append "$3" --window 1 2>/dev/null
    kill "$writer"
    wait "$writer"
    writer=""
    # An original is deleted only once it is an hour old, by the time that its pack records.
    rm -rf "$store/pack"
    touch -d '2 hours ago' "$store"/log/*
    for _ in 1 2; do
        "$2" run "$3" "file://$store" --once >/dev/null
        echo $(($("$1" dump "$3" --format digest | wc -l) + 1)) | "$1" append "$3" 2>/dev/null
    done
    [ ! -e "$store/log/00000000000000000512" ] || fail "$2 did not pack"
}

# golden_machines RELEASE PREFIX: writes the logs that tests/format/releases/machines.rs describes.
golden_machines() {
    local machine=$work/machine-r$1
    "$machine" "$2-new" 0 5 exit
    "$machine" "$2-closed" 0 10 close
    "$machine" "$2-killed" 0 10 close
    follow "$work/ringwal-r$1" "$work/ringwal-r$1" "$2-killed"
    "$machine" "$2-killed" 10 15 exit
}

# golden_compacted RELEASE DIR: writes the logs that tests/format/releases/compacted.rs describes.
golden_compacted() {
    local kind from
    program compacted "$(source_of "$1")" "compacted-r$1"
    build "$1" ringwal
    mkdir "$2"
    for kind in kv streams; do
        for from in 0 5; do
            "$work/compacted-r$1" "$2/$kind" "$kind" "$from" $((from + 5))
            follow "$work/ringwal-r$1" "$work/ringwal-r$1" "$2/$kind"
        done
    done
}

# golden_spool RELEASE DIR: writes the log that tests/format/releases/spool.rs describes.
golden_spool() {
    local ringwal=$work/ringwal-r$1 numbers
    for numbers in "1 5" "6 10"; do
        # shellcheck disable=SC2086 # It has two arguments.
        seq $numbers | "$ringwal" append "$2" --retain-bytes 1MiB --refuse-when-full 2>/dev/null
    done
    "$ringwal" consumers "$2" --set sink --from 6 >/dev/null
}

golden() {
    local source target=$PWD/tests/releases/format-$1
    [ "$1" -lt 3 ] || target=$PWD/tests/releases/copies-$1
    [ ! -e "$target" ] || return 0
    if [ "$1" -lt 3 ]; then
        rm -f "$work/golden-r$1"
        build "$1" golden
        "$work/golden-r$1" "$target"
    elif [ "$1" = 22 ]; then
        golden_compacted "$1" "$target"
    elif [ "$1" -ge 23 ]; then
        build "$1" ringwal
        program machine "$(source_of "$1")" "machine-r$1"
        mkdir "$target"
        golden_machines "$1" "$target/machine"
        [ "$1" != 23 ] || golden_spool "$1" "$target/spool"
    else
        source=$(source_of "$1")
        program copies "$source" copies --cfg "release_$1"
        build "$1" ringwal-archive
        mkdir "$target"
        if [ "$1" = 3 ]; then
            cp -r tests/releases/format-1/sharded "$target/upgraded"
            rm "$target"/upgraded/s00007-*
        else
            build "$1" ringwal
            packed "$work/ringwal-r$1" "$work/ringwal-archive-r$1" "$target/packed"
        fi
        "$work/copies" "$target" "$work/ringwal-archive-r$1"
        if [ "$1" -ge 5 ]; then
            program machine "$source" "machine-r$1"
            golden_machines "$1" "$target/machine"
        fi
    fi
    # A later release has the formats of the other directories. The entries of release 19's archives
    # have no consumers, and the cursor of release 20's archiver does not name its archive.
    case $1 in
        19) rm -r "$target"/{cut,demoted,kv,machine,promoted,raw}* ;;
        20) rm -r "$target"/{cut,demoted,kv,machine,packed,promoted,raw}* ;;
    esac
    # A lock file holds only a process id, and a spare of zeros says nothing.
    find "$target" \( -name '*lock' -o -name '*spare-0*' \) -delete
}

# A busy log of 0.1.5, the last release whose segments grew. Its spares are part of the subject.
golden_busy() {
    local target=$PWD/tests/releases/busy
    [ ! -e "$target" ] || return 0
    FEATURES=sim program busy "$(source_of 8)" busy
    mkdir "$target"
    "$work/busy" "$target"
    find "$target" -name '*lock' -delete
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
    build "$1" ringwal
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
        [ "$missing" = 0 ] || fail "release $1: $missing records are missing or changed"
    done
    echo "release $1: $round killed logs were extended, and no record was lost"
}

# append COMMAND LOG COUNT: appends records that no other call appends, each in its own batch.
append() {
    appended=$((appended + $3))
    seq $((appended - $3 + 1)) "$appended" | "$1" append "$2" --shard 0 --window 1 2>/dev/null
}

# same LOG COPY: both have the same records.
same() {
    local dump=("$RINGWAL" dump --shard 0 --format digest)
    cmp <("${dump[@]}" "$1") <("${dump[@]}" "$2") || fail "$2 differs from $1"
}

# follow FOLLOWER SHIPPER LOG: brings LOG-copy up to date.
follow() {
    "$1" follow "$3-copy" --name copy --once -- "$2" ship "$3" --shard 0 >/dev/null
}

# shipping FOLLOWER SHIPPER LOG: follows a log, and then truncates it after record 15.
shipping() {
    for _ in 1 2; do
        append "$2" "$3" 10
        follow "$@"
        same "$3" "$3-copy"
    done
    cp -r "$3-copy" "$3-before"
    "$work/cut" "$3" 15
    append "$2" "$3" 10
}

# Each version follows the other's truncation, and a switchover.
mixed_streams() {
    local log=$scratch/$3
    shipping "$1" "$2" "$log"
    follow "$1" "$2" "$log"
    same "$log" "$log-copy"
    "$2" append "$log" --generate 3000 --size 4096 2>/dev/null
    follow "$1" "$2" "$log"
    "$1" promote "$log-copy" >/dev/null
    "$2" demote "$log" >/dev/null
    append "$1" "$log-copy" 10
    "$2" follow "$log" --name old --once -- "$1" ship "$log-copy" >/dev/null
    same "$log" "$log-copy"
    echo "mixed: $3 works, before and after a switchover"
}

# consume COMMAND FILE LOG OPTION...: appends the new records of the consumer audit to FILE. Releases
# up to 0.6.0 have no --output.
consume() {
    if [[ $("$1" help tail) == *--output* ]]; then
        "$1" tail "${@:3}" --consumer audit --output "$2"
    else
        "$1" tail "${@:3}" --consumer audit >>"$2"
    fi
}

# The versions take turns as the writer and the consumer, while a follower stays current.
mixed_writers() {
    local old=$work/ringwal-r$1 log=$scratch/turns-$1 command
    for command in "$RINGWAL" "$old" "$RINGWAL" "$RINGWAL" "$old" "$old" "$RINGWAL"; do
        append "$command" "$log" 10
        consume "$command" "$log-consumed" "$log"
        follow "$RINGWAL" "$RINGWAL" "$log"
        "$old" verify "$log" >/dev/null
    done
    same "$log" "$log-copy"
    "$RINGWAL" dump "$log" | cmp - "$log-consumed" || fail "the consumer skipped or repeated"
    echo "mixed: release $1 and this one continue each other's log and consumer"
}

# archives ARCHIVER OLD LOG: continues LOG-archive, which OLD and the current command then restore.
archives() {
    local url=file://$3-archive restorer
    "$1" run "$3" "$url" --once >/dev/null
    for restorer in "$2" "$RINGWAL_ARCHIVE"; do
        "$restorer" verify "$url" >/dev/null
        "$restorer" restore "$url" "$3-restored" >/dev/null
        same "$3" "$3-restored"
        rm -r "$3-restored"
    done
}

mixed_archive() {
    local old=$work/ringwal-archive-r$1 log=$scratch/archived-$1 round=0 archiver
    for archiver in "$old" "$RINGWAL_ARCHIVE" "$RINGWAL_ARCHIVE" "$old" "$RINGWAL_ARCHIVE"; do
        round=$((round + 1))
        [ "$round" != 3 ] || "$work/cut" "$log" 15
        append "$RINGWAL" "$log" 10
        archives "$archiver" "$old" "$log"
    done
    # The last entry now has consumers and no records.
    "$RINGWAL" consumers "$log" --set billing --from 31 >/dev/null
    archives "$RINGWAL_ARCHIVE" "$old" "$log"
    "$RINGWAL_ARCHIVE" restore "file://$log-archive" "$log-restored" >/dev/null
    "$RINGWAL" tail "$log-restored" --consumer billing --commit-on-read |
        cmp - <("$RINGWAL" dump "$log" --from 31) || fail "the restored consumer skipped or repeated"
    rm -r "$log-restored"
    archives "$old" "$old" "$log"
    echo "mixed: release $1 and this one continue and restore each other's archive"
}

mixed_packs() {
    local old=$work/ringwal-archive-r$1
    packed "$work/ringwal-r$1" "$old" "$scratch/old-packs-$1"
    archives "$RINGWAL_ARCHIVE" "$old" "$scratch/old-packs-$1"
    packed "$RINGWAL" "$RINGWAL_ARCHIVE" "$scratch/new-packs-$1"
    archives "$old" "$old" "$scratch/new-packs-$1"
    echo "mixed: release $1 and this one read each other's packs"
}

# The versions take turns on a state machine. Each continues the other's commands and snapshots, and
# takes over as the other's standby.
mixed_machines() {
    local old=$work/machine-r$1 new=$work/machine
    [ -x "$old" ] || program machine "$(source_of "$1")" "machine-r$1"
    program machine . machine
    machine_turns "$old" "$new" "$work/ringwal-r$1" "$RINGWAL" "$scratch/old-machine-$1"
    machine_turns "$new" "$old" "$RINGWAL" "$work/ringwal-r$1" "$scratch/new-machine-$1"
    echo "mixed: release $1 and this one continue and take over each other's state machine"
}

# machine_turns FIRST SECOND FIRST_COMMAND SECOND_COMMAND LOG
machine_turns() {
    "$1" "$5" 0 5 exit
    "$2" "$5" 5 10 close
    "$1" "$5" 10 15 close
    follow "$4" "$3" "$5"
    "$4" promote "$5-copy" >/dev/null
    "$2" "$5-copy" 15 20 exit
    "$1" "$5-copy" 20 25 close
}

# rolling_upgrade RELEASE leader|standby: upgrades that machine of a pair, then the other, and then
# switches over. The leader has a consumer, an archiver and a second shard.
rolling_upgrade() {
    local log=$scratch/$2-first upgraded
    local leader=$work/ringwal-r$1 standby=$work/ringwal-r$1 archiver=$work/ringwal-archive-r$1
    echo other | "$leader" append "$log" --shard 1 2>/dev/null
    for upgraded in none "$2" "leader standby"; do
        [[ $upgraded != *leader* ]] || leader=$RINGWAL archiver=$RINGWAL_ARCHIVE
        [[ $upgraded != *standby* ]] || standby=$RINGWAL
        append "$leader" "$log" 10
        consume "$leader" "$log-consumed" "$log" --shard 0
        append "$leader" "$log" 10
        "$archiver" run "$log" "file://$log-archive" --shard 0 --once >/dev/null
        follow "$standby" "$leader" "$log"
        same "$log" "$log-copy"
    done
    "$RINGWAL" promote "$log-copy" >/dev/null
    "$RINGWAL" demote "$log" --shard 0 >/dev/null
    append "$RINGWAL" "$log-copy" 10
    consume "$RINGWAL" "$log-consumed" "$log-copy"
    "$RINGWAL" dump "$log-copy" | cmp - "$log-consumed" || fail "the consumer skipped or repeated"
    "$RINGWAL" follow "$log" --shard 0 --name old --once -- "$RINGWAL" ship "$log-copy" >/dev/null
    same "$log" "$log-copy"
    "$RINGWAL_ARCHIVE" run "$log-copy" "file://$log-archive" --once >/dev/null
    "$RINGWAL_ARCHIVE" restore "file://$log-archive" "$log-restored" >/dev/null
    same "$log" "$log-restored"
    echo "mixed: a pair of release $1 is upgraded with the $2 first, and then switches over"
}

# rolling_compacted RELEASE kv|streams: upgrades the standby, which can then take over from either
# release, and then the leader.
rolling_compacted() {
    local log=$scratch/$2 count=0 step program leader standby
    local old=$work/ringwal-r$1 old_program=$work/compacted-r$1
    for step in none standby leader; do
        program=$old_program leader=$old standby=$RINGWAL
        [ "$step" != none ] || standby=$old
        [ "$step" != leader ] || program=$work/compacted leader=$RINGWAL
        for _ in 1 2; do
            "$program" "$log" "$2" "$count" $((count + 10))
            count=$((count + 10))
            follow "$standby" "$leader" "$log"
        done
        cp -r "$log-copy" "$log-$step"
        "$standby" promote "$log-$step" >/dev/null
        [ "$step" != none ] || "$old_program" "$log-$step" "$2" "$count" "$count"
        "$work/compacted" "$log-$step" "$2" "$count" "$count"
    done
    echo "mixed: $2 of release $1 is upgraded with the standby first, which can always take over"
}

mixed() {
    local appended=0 old=$work/ringwal-r$1
    if [ -z "${RINGWAL_ARCHIVE:-}" ]; then
        cargo build --quiet --locked --package ringwal-archive
        RINGWAL_ARCHIVE=${CARGO_TARGET_DIR:-target}/debug/ringwal-archive
    fi
    program cut . cut
    build "$1" ringwal
    build "$1" ringwal-archive
    rolling_upgrade "$1" standby
    rolling_upgrade "$1" leader
    [ -x "$work/compacted-r$1" ] || program compacted "$(source_of "$1")" "compacted-r$1"
    program compacted . compacted
    rolling_compacted "$1" kv
    rolling_compacted "$1" streams
    mixed_writers "$1"
    mixed_archive "$1"
    mixed_streams "$old" "$RINGWAL" "old-follower-$1"
    mixed_streams "$RINGWAL" "$old" "new-follower-$1"
    mixed_packs "$1"
    mixed_machines "$1"
}

scratch=$(mktemp -d) writer=""
trap '[ -z "$writer" ] || kill -KILL "$writer"; rm -rf "$scratch"' EXIT
case ${1:-} in
    golden)
        for release in "${!commits[@]}"; do golden "$release"; done
        golden_busy
        ;;
    check)
        shift
        [ $# -gt 0 ] || set -- "${!commits[@]}" mixed
        for part in "$@"; do
            [[ " ${!commits[*]} mixed " == *" $part "* ]] || fail "there is no part '$part'"
        done
        if [ -z "${RINGWAL:-}" ]; then
            cargo build --quiet --locked --features cli
            RINGWAL=${CARGO_TARGET_DIR:-target}/debug/ringwal
        fi
        for part in "$@"; do
            if [ "$part" = mixed ]; then mixed "$last"; else check "$part"; fi
        done
        ;;
    *)
        echo "usage: $0 golden | check [RELEASE|mixed]..." >&2
        exit 2
        ;;
esac
