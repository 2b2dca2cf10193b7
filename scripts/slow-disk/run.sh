#!/usr/bin/env bash
# Runs a command with an imitated slow disk, and removes the disk afterwards.
#
#   scripts/slow-disk/run.sh PROFILE COMMAND...
#   scripts/slow-disk/run.sh gp3 cargo bench --features cli --bench cases -- loads
#
# PROFILE  gp3   a cloud volume: no cache, 3,000 IOPS and 125 MB/s; requests take 1 ms, and overlap
#          Nms   a volatile cache whose flush takes N ms and blocks the disk, such as 4ms
#          or a list such as flush=4000,io=100,iops=0,mbps=200; times are in microseconds, and 0
#          turns a delay or a limit off
#
# The command finds the mount point in RINGWAL_BENCH_DIR, and the profile in RINGWAL_BENCH_DISK. The
# disk is ext4 on a loop device, and takes 3 GiB of memory. It needs Linux, FUSE, a C compiler, and
# root or sudo. The command itself runs as the caller.
set -euo pipefail

usage() {
    sed -n '2,/^set/s/^# \?//p' "$0" >&2
    exit 2
}

[ $# -ge 2 ] || usage
profile=$1
shift
flush=0 io=0 iops=0 mbps=0
if [ "$profile" = gp3 ]; then
    io=1000 iops=3000 mbps=125
elif [[ $profile =~ ^[1-9][0-9]{0,2}ms$ ]]; then
    flush=${profile%ms}000
elif [[ $profile, =~ ^((flush|io|iops|mbps)=[0-9]{1,6},)+$ ]]; then
    IFS=, read -ra settings <<<"$profile"
    declare "${settings[@]}"
else
    echo "there is no profile '$profile'" >&2
    usage
fi
if [ ! -e /dev/fuse ] || [ ! -e /dev/loop-control ]; then
    echo "an imitated disk needs /dev/fuse and /dev/loop-control; load the modules fuse and loop" >&2
    exit 1
fi

as_root() {
    if [ "$EUID" -eq 0 ]; then "$@"; else sudo "$@"; fi
}

set_queue() {
    echo "$2" | as_root tee "/sys/block/loop$loop/queue/$1" >/dev/null
}

clean_up() {
    set +e
    [ -z "$is_mounted" ] || as_root umount --lazy "$dir/mounted"
    # A mount namespace that was created meanwhile can keep the device from being removed. Its next
    # user must get flushes.
    [ -z "$is_attached" ] || set_queue write_cache "write back"
    [ -z "$is_attached" ] || as_root losetup --detach "/dev/loop$loop"
    [ -z "$loop" ] || as_root "$dir/loop" remove "$loop"
    # This also ends the server.
    [ -z "$is_served" ] || as_root umount --lazy "$dir/served"
    rm -f "$dir/loop" "$dir/server"
    rmdir "$dir/mounted" "$dir/served" "$dir"
}

dir=$(mktemp -d -t ringwal-slow-disk.XXXXXX)
mkdir "$dir/mounted" "$dir/served"
loop='' is_served='' is_attached='' is_mounted=''
trap clean_up EXIT
trap 'exit 130' INT TERM HUP
for program in loop server; do
    cc -O2 -o "$dir/$program" "$(dirname "$0")/$program.c"
done

as_root "$dir/server" "$dir/served" "$flush" "$io" "$iops" "$mbps"
is_served=yes
loop=$(as_root "$dir/loop" add)
as_root losetup --direct-io=on "/dev/loop$loop" "$dir/served/disk"
is_attached=yes
set_queue scheduler none
set_queue rotational 0
set_queue max_sectors_kb 1024
# Not every kernel throttles writeback.
set_queue wbt_lat_usec 0 2>/dev/null || true
[ "$flush" -gt 0 ] || set_queue write_cache "write through"

# Lazy initialization would write during the measurement.
as_root mkfs.ext4 -q -b 4096 -N 65536 \
    -E "nodiscard,lazy_itable_init=0,lazy_journal_init=0,root_owner=$EUID:$(id -g)" "/dev/loop$loop"
as_root mount "/dev/loop$loop" "$dir/mounted"
is_mounted=yes

RINGWAL_BENCH_DIR=$dir/mounted RINGWAL_BENCH_DISK=$profile "$@"
