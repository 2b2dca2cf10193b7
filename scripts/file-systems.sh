#!/usr/bin/env bash
# Makes each file system on a loop device, runs a log and tests on it, and prints a row for each:
# what runs there, whether a scrub finds damage beneath a warm cache, and whether the tests pass.
# Needs root.
#
#   scripts/file-systems.sh [KIND...]     without KIND, all of them; see `make` below
#
# TESTS='NAME...' chooses modules of tests/log and tests/facades; TESTS='' runs no tests.
set -uo pipefail
cd "$(dirname "$0")/.."
kinds=(ext4 ext4-4k-sectors ext4-journal xfs xfs-4k-sectors xfs-64k-blocks btrfs btrfs-nodatacow
    btrfs-compress f2fs tmpfs overlayfs fuse)
for kind in "$@"; do
    [[ " ${kinds[*]} " == *" $kind "* ]] && continue
    echo "there is no kind '$kind'; the kinds are: ${kinds[*]}" >&2
    exit 2
done
[ $# -eq 0 ] || kinds=("$@")
read -ra tests <<<"${TESTS-api edge_cases model replay events kv}"

if [ "$(id -u)" -ne 0 ] || [ ! -e /dev/loop-control ]; then
    echo "SKIPPED file systems: they need root and /dev/loop-control"
    exit 0
fi
# In a mount namespace of its own: the mounts end with this script, and no other process keeps them.
if [ -z "${RINGWAL_OWN_MOUNTS:-}" ]; then
    RINGWAL_OWN_MOUNTS=1 exec unshare --mount --propagation private "$0" "$@"
fi

scratch=$(mktemp -d "${TMPDIR:-/var/tmp}/ringwal-file-systems.XXXXXX")
disk=$scratch/disk
lower=$scratch/lower # what FUSE shows at $disk
mkdir "$disk"
device=
unmount() {
    for mounted in "$disk" "$lower"; do
        while mountpoint -q "$mounted"; do umount "$mounted" || umount -l "$mounted"; done
    done
    [ -z "$device" ] || losetup -d "$device"
    device=
}
trap 'unmount; rm -rf "$scratch"' EXIT
trap 'exit 130' INT TERM

# Puts a new loop device with sectors of $1 bytes into $device.
attach() {
    rm -f "$scratch/image"
    truncate -s 2G "$scratch/image"
    device=$(losetup --find --show --sector-size "$1" "$scratch/image")
}

# Makes the file system $1 and mounts it.
make() {
    case $1 in
    ext4) attach 512 && mkfs.ext4 -q "$device" && mount "$device" "$disk" ;;
    ext4-4k-sectors) attach 4096 && mkfs.ext4 -q "$device" && mount "$device" "$disk" ;;
    ext4-journal) attach 512 && mkfs.ext4 -q "$device" && mount -o data=journal "$device" "$disk" ;;
    xfs) attach 512 && mkfs.xfs -q "$device" && mount "$device" "$disk" ;;
    xfs-4k-sectors) attach 4096 && mkfs.xfs -q "$device" && mount "$device" "$disk" ;;
    xfs-64k-blocks)
        attach 512 && mkfs.xfs -q -b size=65536 "$device" && mount "$device" "$disk"
        ;;
    btrfs) attach 512 && mkfs.btrfs -q "$device" && mount "$device" "$disk" ;;
    btrfs-nodatacow)
        attach 512 && mkfs.btrfs -q "$device" && mount -o nodatacow "$device" "$disk"
        ;;
    btrfs-compress)
        attach 512 && mkfs.btrfs -q "$device" && mount -o compress-force=lzo "$device" "$disk"
        ;;
    f2fs) attach 512 && mkfs.f2fs -q "$device" && mount "$device" "$disk" ;;
    tmpfs) mount -t tmpfs -o size=2G tmpfs "$disk" ;;
    overlayfs)
        attach 512 && mkfs.ext4 -q "$device" && mount "$device" "$disk" &&
            mkdir "$disk/lower" "$disk/upper" "$disk/work" &&
            mount -t overlay -o \
                "lowerdir=$disk/lower,upperdir=$disk/upper,workdir=$disk/work" overlay "$disk"
        ;;
    fuse)
        mkdir -p "$lower" && attach 512 && mkfs.ext4 -q "$device" && mount "$device" "$lower" &&
            bindfs "$lower" "$disk"
        ;;
    *) echo "there is no $1" && false ;;
    esac
}

cargo build --quiet --locked --all-features || exit 2
program=${CARGO_TARGET_DIR:-target}/debug/ringwal
# The paths of the test programs are in what cargo says.
programs=()
if [ ${#tests[@]} -gt 0 ]; then
    mapfile -t programs < <(cargo test --locked --all-features --no-run \
        --test log --test facades 2>&1 | sed -n 's/.*Executable.*(\(.*\))$/\1/p')
    [ ${#programs[@]} -eq 2 ] || exit 2
fi

# Runs the tests with their directories on the disk; prints how many passed.
run_tests() {
    local test passed=0 failed=0
    for test in "${programs[@]}"; do
        TMPDIR=$disk "$test" "${tests[@]/%/::}" >"$scratch/said" 2>&1 || failed=1
        passed=$((passed + $(sed -n 's/^test result: .* \([0-9]*\) passed.*/\1/p' "$scratch/said")))
        [ $failed -eq 0 ] || break
    done
    [ ${#programs[@]} -eq 0 ] && echo "none" || echo "$passed pass"
    return $failed
}

# Changes each copy of the text $1 in the image, as a failing drive does. Fails if there is none.
garble() {
    python3 - "$scratch/image" "$1" <<'PYTHON'
import contextlib, os, re, sys
image, end, count = os.open(sys.argv[1], os.O_RDWR), 0, 0
with contextlib.suppress(OSError):  # no data follows
    while True:
        start = os.lseek(image, end, os.SEEK_DATA)
        end = os.lseek(image, start, os.SEEK_HOLE)
        for found in re.finditer(sys.argv[2].encode(), os.pread(image, end - start, start)):
            count += os.pwrite(image, b"?", start + found.start())
sys.exit(count == 0)
PYTHON
}

# Damages a cached log on the file system $1, and prints what a scrub makes of that.
check_scrub() {
    local log=$disk/scrubbed mark
    [ -n "$device" ] || { echo "no disk" && return; }
    # LZO compresses the rest of the record, and stores these random letters as they are.
    mark=$(head -c 15 /dev/urandom | base32)
    printf '%s%0500000d\n' "$mark" 0 | "$program" append "$log" >"$scratch/said" 2>&1 || return
    # A data journal keeps its pages in the cache until it is emptied.
    [ "$1" != ext4-journal ] || { fsfreeze -f "$disk" && fsfreeze -u "$disk"; } || return
    "$program" verify "$log" --rate 1GiB >"$scratch/said" 2>&1 || return
    cat "$log"/*.seg >/dev/null && garble "$mark" || return
    # No client can reach the cache of a server.
    [ "$1" != fuse ] || dd if="$(echo "$lower"/scrubbed/*.seg)" iflag=nocache count=0 status=none
    "$program" verify "$log" --rate 1GiB >"$scratch/said" 2>&1 && return 1
    grep -qiE 'corrupt|Input/output error' "$scratch/said" && echo "finds damage"
}

broken=0
echo "| file system | backend | strategy | direct I/O, unit | scrub | tests |"
echo "|---|---|---|---|---|---|"
for kind in "${kinds[@]}"; do
    if ! make "$kind" >"$scratch/said" 2>&1; then
        echo "| $kind | SKIPPED: $(head -1 "$scratch/said") |"
        unmount
        continue
    fi
    if ! "$program" append "$disk/log" --generate 200 >"$scratch/said" 2>&1; then
        echo "| $kind | FAILED: $(head -1 "$scratch/said") |"
        broken=1
        unmount
        continue
    fi
    part() { sed -n "s/^ *$1: \([^,(]*[^,( ]\).*/\1/p" "$scratch/said" | head -1; }
    row="| $kind | $(part backend) | $(part strategy) |"
    row+=" $(sed -n 's/^ *direct I\/O: //p' "$scratch/said") |"
    if ! scrub=$(check_scrub "$kind"); then
        scrub="FAILED: $(head -1 "$scratch/said")"
        broken=1
    fi
    row+=" $scrub |"
    if passed=$(run_tests); then
        echo "$row $passed |"
    else
        echo "$row FAILED |"
        grep -A15 -E '^---- |panicked at' "$scratch/said" | head -60
        broken=1
    fi
    unmount
done
exit $broken
