#!/usr/bin/env bash
# Power cuts under real file systems, and under one that keeps no more than POSIX requires. Checks
# after each that every acknowledged record is there. Needs root, FUSE and loop devices.
#
#   scripts/power-cuts/run.sh [KIND...]     files ext4 xfs xfs-16k xfs-64k btrfs ext4-busy xfs-busy
#                                           ext4-followed xfs-followed ext4-growing xfs-growing
#                                           ext4-restore xfs-restore btrfs-restore;
#                                           without KIND, all that are available
#   scripts/power-cuts/run.sh --prove       deliberate bugs: fails unless each one is found
#
# POINTS=n tries n moments per kind (1000), SEED=n chooses others. Findings stay in SCRATCH.
#
# Checks promises 1, 5 and 8.
set -uo pipefail
cd "$(dirname "$0")/../.."
points=${POINTS:-1000}
seed=${SEED:-$RANDOM}
scratch=${SCRATCH:-/dev/shm/ringwal-power-cuts.$$}
target=$(realpath -m "${CARGO_TARGET_DIR:-target}/power-cuts")

if [ "$(id -u)" -ne 0 ] || [ ! -e /dev/fuse ] || [ ! -e /dev/loop-control ]; then
    echo "SKIPPED power-cuts: it needs root, /dev/fuse and /dev/loop-control"
    exit 0
fi

# In a mount namespace of its own: the mounts end with this script, and no other process keeps them.
if [ -z "${RINGWAL_OWN_MOUNTS:-}" ]; then
    RINGWAL_OWN_MOUNTS=1 exec unshare --mount --propagation private "$0" "$@"
fi

# Unmounts only what is in this script's own scratch directory.
clean_up() {
    local dir
    for dir in "$scratch"/*/mounted "$scratch"/*/served; do
        while mountpoint -q "$dir" 2>/dev/null; do umount -l "$dir" || break; done
    done
    losetup -l -n -O NAME,BACK-FILE | grep -F "$scratch/" | cut -d' ' -f1 | xargs -r losetup -d
    rm -rf "$scratch"/*/{cut,fresh,served,mounted}
    rmdir "$scratch"/* "$scratch" 2>/dev/null
    [ ! -e "$scratch" ] || echo "findings: $scratch"
}
trap clean_up EXIT
trap 'exit 130' INT TERM

# Builds the program and prints its path. With `mutations`, its environment switches deliberate bugs
# on by name.
build() {
    local dir=$target/${1:-} source=.
    if [ -n "${1:-}" ]; then
        source=$dir/source
        scripts/mutations/mutate.py copy "$source" >/dev/null || exit 2
    fi
    CARGO_TARGET_DIR=$dir cargo build --quiet --release --locked \
        --manifest-path "$source/scripts/power-cuts/Cargo.toml" || exit 2
    echo "$dir/release/power-cuts"
}

can_have() {
    [ "$1" = files ] && return
    local type=${1%-*}
    if ! command -v "mkfs.$type" >/dev/null; then
        echo "SKIPPED $1: there is no mkfs.$type"
        return 1
    fi
    if ! grep -qw "$type" /proc/filesystems; then
        echo "SKIPPED $1: this kernel does not have it"
        return 1
    fi
    if [[ $1 == *k ]] && ! mounts_blocks_of "${1#*-}"; then
        echo "SKIPPED $1: this kernel mounts no blocks above a page"
        return 1
    fi
}

# Linux mounts xfs with blocks above a page since 6.12.
mounts_blocks_of() {
    local dir=$scratch/blocks mounted=1
    mkdir -p "$dir/mounted"
    truncate -s 320M "$dir/image"
    mkfs.xfs -qf -b size="$1" "$dir/image" && mount -o loop "$dir/image" "$dir/mounted" 2>/dev/null &&
        umount "$dir/mounted" && mounted=0
    rm -r "$dir"
    return $mounted
}

run_kind() {
    # A file system that hangs would make it wait for ever.
    timeout --kill-after=10 $((points * 3 + 120)) \
        "$1" "$2" --points "$points" --seed "$seed" --scratch "$scratch/$2"
}

prove() {
    local survived=0 bug kind program said
    program=$(build mutations) || exit 2
    # Without a bug, nothing may be found.
    for kind in files ext4; do
        can_have "$kind" >/dev/null || continue
        said=$(points=60 RINGWAL_MUTATION=none run_kind "$program" "$kind" 2>&1) ||
            { echo "$kind fails without any bug: $said"; return 2; }
    done
    # The bugs that each kind has to find.
    for pair in skip_directory_sync:files skip_sync:files skip_sync:ext4 \
        acknowledge_without_name:files show_unsynced_names:files \
        skip_state_sync:files; do
        bug=${pair%:*} kind=${pair#*:}
        can_have "$kind" || continue
        if said=$(RINGWAL_MUTATION=$bug run_kind "$program" "$kind" 2>&1); then
            echo "$bug SURVIVED $kind: $said"
            survived=1
        elif [[ $said != *power-cuts:* ]]; then
            echo "$bug SURVIVED $kind: the run hung or crashed without a finding: $said"
            survived=1
        else
            echo "$bug is found by $kind: $(echo "$said" | head -1)"
        fi
        rm -rf "$scratch/$kind"/*-found
    done
    return $survived
}

if [ "${1:-}" = --prove ]; then
    prove
    exit
fi
kinds=(files ext4 xfs xfs-16k xfs-64k btrfs {ext4,xfs}-{busy,followed,growing}
    {ext4,xfs,btrfs}-restore)
for kind in "$@"; do
    [[ " ${kinds[*]} " == *" $kind "* ]] && continue
    echo "there is no kind '$kind'; the kinds are: ${kinds[*]}" >&2
    exit 2
done
[ $# -eq 0 ] || kinds=("$@")
program=$(build) || exit 2
broken=0
for kind in "${kinds[@]}"; do
    can_have "$kind" || continue
    run_kind "$program" "$kind" || broken=1
done
exit $broken
