#!/usr/bin/env bash
# Traces the command on both backends, and the library's reads of each kind of log from a cold cache.
# Fails if they make a system call that "Containers" in docs/backends.md does not list. Needs strace,
# and x86-64 with glibc. As root with mkfs.btrfs, it also traces them on btrfs.
#
#   scripts/system-calls.sh [RINGWAL]     without RINGWAL, it builds the command
set -euo pipefail
if [ "$(uname -m)" != x86_64 ] || ! strace -o /dev/null true; then
    echo "SKIPPED the list of system calls: it needs x86-64 and strace"
    exit 0
fi
repo=$(realpath "$(dirname "$0")/..")
if [ $# -eq 0 ]; then
    cd "$repo"
    cargo build --locked --release --features cli
fi
ringwal=$(realpath "${1:-${CARGO_TARGET_DIR:-target}/release/ringwal}")
work=$(mktemp -d "${TMPDIR:-/var/tmp}/ringwal-system-calls.XXXXXX")
memory=$(mktemp -d /dev/shm/ringwal-system-calls.XXXXXX)
trap '! mountpoint -q "$work/btrfs" || umount -l "$work/btrfs"; rm -rf "$work" "$memory"' EXIT

note_calls() { sed -nE 's/^[0-9]+ +([a-z0-9_]+)\(.*/\1/p' "$1" | sort -u >>"$work/calls"; }

# traced CODE ARGUMENT...: runs the command, which must exit with CODE. $fault makes calls fail.
traced() {
    local code=0
    (strace -f -qq -o trace ${fault:+-e "inject=$fault"} "$ringwal" "${@:2}" >out || exit) 2>err || code=$?
    if [ $code != "$1" ]; then
        echo "FAILED: ringwal ${*:2} exited with $code: $(cat err)"
        exit 1
    fi
    note_calls trace
}

# signalled SIGNAL CODE ARGUMENT...: the same, with a signal once its periodic work has run.
signalled() {
    local pid
    rm -f trace
    traced "${@:2}" <&0 &
    for _ in $(seq 600); do
        if grep -qs '^[0-9]* *clone' trace; then break; fi
        sleep 0.1
    done
    sleep 2
    read -r pid _ <trace
    kill "-$1" "$pid"
    wait $!
}

# The life of a log. Some calls occur only in a later open, of large segments or after a crash.
life() {
    local append=(append log --backend "$1" --segment-bytes 8MiB)
    mkdir "$2"
    cd "$2"
    mkfifo silent
    seq 1000 | traced 0 "${append[@]}" --threads 2
    traced 0 "${append[@]}" --generate 200 --size 100000
    traced 0 "${append[@]}" --generate 100 --size 100000 --durability written
    traced 0 "${append[@]}" --generate 1 --size 5000000
    exec 3<>silent
    echo record >&3
    signalled KILL 137 "${append[@]}" <silent
    for file in log/*; do dd if="$file" iflag=nocache count=0 status=none; done
    cp -al log linked
    [ "$EUID" -ne 0 ] || chown -R 1000 log
    traced 0 recover log --backend "$1"
    signalled TERM 0 "${append[@]}" --retain-bytes 1GiB <silent
    signalled TERM 143 tail log --follow --consumer audit --format digest --output audit
    signalled TERM 0 follow replica --name standby -- "$ringwal" ship log
    traced 0 promote replica
    traced 0 demote replica
    # A new file gets an access control list only if it needs one.
    setfacl -R -m u:4712:rX log || echo "SKIPPED the calls for access control lists: they need setfacl"
    traced 0 backup log backup
    traced 0 salvage log --to salvaged
    traced 0 restore backup salvaged
    # Without hard links, a replacement copies `state`, in one of two ways.
    fault=linkat:error=EPERM traced 0 restore backup salvaged
    fault=linkat,copy_file_range:error=EPERM traced 0 restore backup salvaged
    traced 0 salvage salvaged --replace
    segments=(salvaged/wal-*)
    printf X | dd of="${segments[0]}" bs=1 seek=100 conv=notrunc status=none
    traced 0 repair salvaged --from backup
    for subcommand in verify stat history consumers; do traced 0 $subcommand log; done
    traced 0 inspect log --seq 1
    traced 0 dump log --limit 1
    traced 0 consumers log --remove audit
    traced 0 consumers log --remove standby
    traced 0 checkpoint log --set 1300
    traced 0 truncate log --before 1301 --execute
    traced 0 export log
    mv out export
    traced 0 import --from jsonl export imported
    signalled TERM 143 import --from jsonl - unfinished <silent
}

# cold_reads DIR: runs the tests of tests/cli/reads/cold.rs with their logs in DIR.
cold_reads() {
    local runner="env TMPDIR=$1 strace -f -qq -o $work/trace"
    cd "$repo"
    CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER=$runner \
        cargo test --locked --profile dev --all-features --test cli -- reads::cold:: | tee "$work/out"
    grep -q '^test result: ok. [1-9]' "$work/out"
    note_calls "$work/trace"
}

cold_reads "$work"
life auto "$work/auto"
life std "$work/std"
# Without direct I/O, the log makes other calls.
life auto "$memory/auto"
# btrfs does not say whether a read is direct, so the log has to find out.
mkdir "$work/btrfs"
truncate -s 2G "$work/image"
if [ "$EUID" -eq 0 ] && mkfs.btrfs -q "$work/image" >/dev/null && mount -o loop "$work/image" "$work/btrfs"; then
    cold_reads "$work/btrfs"
    life auto "$work/btrfs/auto"
else
    echo "SKIPPED the calls on btrfs: they need root and mkfs.btrfs"
fi

cd "$work"
sort -u calls >traced
# shellcheck disable=SC2016 # The backticks are Markdown's.
sed -n '/^## Containers/,/^## /p' "$repo/docs/backends.md" | sed -n '/```text/,/```/p; /"names"/p' |
    grep -v '```' | sed 's/.*\[//; s/\].*//' | grep -oE '[a-z0-9_]+' | sort -u >listed
echo "listed, but not made in this run: $(comm -13 traced listed | xargs)"
missing=$(comm -23 traced listed | xargs)
if [ -n "$missing" ]; then
    echo "FAILED: add these system calls to docs/backends.md: $missing"
    exit 1
fi
echo "ok: the manual lists all $(wc -l <traced) system calls"
