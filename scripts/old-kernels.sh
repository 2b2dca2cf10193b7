#!/usr/bin/env bash
# Boots Debian's kernels in QEMU, with an ext4 disk, and prints a row for each: what `auto` chooses
# there, whether the tests pass, and whether a machine that is killed while it writes has every
# record that it acknowledged.
#
#   scripts/old-kernels.sh [RELEASE...]     bullseye has 5.10, bookworm 6.1, trixie 6.12;
#                                           trixie-backports the newest one; without RELEASE, all
#
# Needs qemu-system-x86_64, mkfs.ext4 and the packages of Debian; no root. QEMU emulates the
# processor, so it takes minutes for each. TESTS='NAME...' chooses modules of tests/log and
# tests/facades, and `lib` for the unit tests. KILLS=n sets the number of kills.
# FILE_SYSTEM=f2fs or 9p has the logs there and not on ext4, with bookworm only, whose modules are
# not compressed; f2fs needs mkfs.f2fs.
set -euo pipefail
cd "$(dirname "$0")/.."
releases=(bullseye bookworm trixie trixie-backports)
[ $# -eq 0 ] || releases=("$@")
read -ra tests <<<"${TESTS-lib api events kv}"
kills=${KILLS:-3}
kind=${FILE_SYSTEM:-ext4}
[ "$kind" = ext4 ] || releases=(bookworm)

skip() { echo "SKIPPED old kernels: $*"; exit 0; }
for needed in qemu-system-x86_64 mkfs.ext4; do
    command -v $needed >/dev/null || skip "there is no $needed"
done
busybox=$(ci/debian-packages.sh busybox busybox-static) || skip "$busybox"
busybox=$(realpath "$busybox/bin/busybox")

scratch=$(mktemp -d "${TMPDIR:-/var/tmp}/ringwal-old-kernels.XXXXXX")
machine=
trap '[ -z "$machine" ] || kill -9 "$machine" 2>/dev/null || true; rm -rf "$scratch"' EXIT
trap 'exit 130' INT TERM

mkdir -p "$scratch/disk/tests" "$scratch/root"/{bin,dev,proc,sys,modules,disk,logs}
cargo build --quiet --locked --all-features --bin ringwal
strip -o "$scratch/disk/ringwal" "${CARGO_TARGET_DIR:-target}/debug/ringwal"
if [ ${#tests[@]} -gt 0 ]; then
    programs=(--test log --test facades)
    [[ " ${tests[*]} " != *" lib "* ]] || programs+=(--lib)
    cargo test --locked --all-features --no-run "${programs[@]}" 2>&1 |
        sed -n 's/.*Executable.*(\(.*\))$/\1/p' |
        while read -r program; do strip -o "$scratch/disk/tests/${program##*/}" "$program"; done
    echo "${tests[@]/%/::}" >"$scratch/disk/filters"
fi
# The libraries that they need: there are none on those machines.
find "$scratch/disk" -type f -executable -exec ldd {} + | grep -oP '^\t[^/]*\K/\S+' | sort -u |
    xargs cp -L --parents -t "$scratch/root"

# The first program of the machine; the kernel hands it `task` from its command line.
cp "$busybox" "$scratch/root/bin/busybox"
cat >"$scratch/root/init" <<'INIT'
#!/bin/busybox sh
/bin/busybox --install -s /bin
export PATH=/bin HOME=/ TMPDIR=/logs/tmp
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs dev /dev 2>/dev/null
for module in /modules/*; do [ ! -e "$module" ] || insmod "$module"; done
mount -t ext4 /dev/nvme0n1 /disk
case $kind in
ext4) mount -o bind /disk /logs ;;
f2fs) mount -t f2fs /dev/nvme1n1 /logs ;;
9p) mount -t 9p -o trans=virtio,version=9p2000.L,msize=262144 logs /logs ;;
esac
mkdir -p /logs/tmp
ip link set lo up
echo "kernel $(uname -r)"
case $task in
tests)
    /disk/ringwal append /logs/log --generate 200
    for program in /disk/tests/*; do
        [ -e "$program" ] || continue
        echo "program ${program##*/}"
        case $program in */ringwal-*) filters= ;; *) filters=$(cat /disk/filters) ;; esac
        timeout 3600 "$program" $filters || echo "program ${program##*/} FAILED"
    done
    ;;
write)
    /disk/ringwal append /logs/killed --acks --generate 100000000 --size 200 --threads 4 \
        --segment-bytes 1MiB
    ;;
check) /disk/ringwal recover /logs/killed --format digest ;;
esac
echo "the task has ended"
sync
poweroff -f
INIT
chmod +x "$scratch/root/init"

# The kernels of the cloud have ext4 and NVMe built in; others load what the unpacked packages in $1
# have, in this order.
add_modules() {
    local kmod=$1/bin/kmod version module number=100
    version=$(basename "$1"/lib/modules/*)
    (exec -a depmod "$kmod" -b "$1" "$version")
    for module in nvme ext4 crc32c_generic f2fs virtio_pci 9pnet_virtio 9p; do
        (exec -a modprobe "$kmod" -d "$1" -S "$version" --show-depends "$module")
    done | awk '!seen[$2]++ { print $2 }' | while read -r module; do
        cp "$module" "$scratch/root/modules/$((number++))-${module##*/}"
    done
}

# Starts a machine that does the task $1, with its output in the file $2. On a busy host the kernel
# would take the emulated timer for broken.
boot() {
    local more=()
    case $kind in
    f2fs)
        more=(-drive "file=$scratch/logs,format=raw,if=none,id=logs"
            -device nvme,drive=logs,serial=logs)
        ;;
    9p) more=(-virtfs "local,path=$scratch/logs,mount_tag=logs,security_model=none") ;;
    esac
    qemu-system-x86_64 -accel tcg,thread=multi -cpu max -smp 2 -m 1024 -display none -monitor none \
        -no-reboot -serial stdio -kernel "$kernel" -initrd "$scratch/initramfs" \
        -drive "file=$scratch/image,format=raw,if=none,id=disk" \
        -device nvme,drive=disk,serial=ringwal "${more[@]}" \
        -append "console=ttyS0 quiet no_timer_check panic=-1 kind=$kind task=$1" </dev/null >"$2" 2>&1 &
    machine=$!
}
digests() { tr -d '\r' <"$1" | grep -E '^[0-9]+ [0-9a-f]{16}$' | sort -u; }

# Kills the machine after some acknowledgements; prints how many records it had acknowledged.
kill_it() {
    mkfifo "$scratch/console"
    boot write "$scratch/console"
    awk -v after=$((RANDOM % 3000 + 500)) -v machine="$machine" '
        { print } ++lines == after { system("kill -9 " machine) }
    ' <"$scratch/console" >"$scratch/said"
    rm "$scratch/console"
    wait "$machine" 2>/dev/null || true
    digests "$scratch/said" >"$scratch/acked"
    if [ ! -s "$scratch/acked" ]; then
        echo "nothing was acknowledged:" && tail -20 "$scratch/said"
        return 1
    fi
    boot check "$scratch/said"
    wait "$machine"
    digests "$scratch/said" >"$scratch/found"
    [ -z "$(comm -23 "$scratch/acked" "$scratch/found")" ]
}

broken=0
echo "| kernel | backend | strategy | direct I/O, unit | tests | killed while it wrote |"
echo "|---|---|---|---|---|---|"
for release in "${releases[@]}"; do
    package=linux-image-cloud-amd64 name=kernel-$release
    [ "$kind" = ext4 ] || package=linux-image-amd64 name=kernel-$release-all
    if ! packages=$(SUITES="${release%-backports} $release" ci/debian-packages.sh \
        "$name" "$package/$release"); then
        echo "| $release | SKIPPED: $packages |"
        continue
    fi
    kernel=$(find "$packages" -name 'vmlinuz*' -type f)
    rm -f "$scratch/image"
    truncate -s 4G "$scratch/image"
    mkfs.ext4 -q -d "$scratch/disk" "$scratch/image"
    rm -rf "$scratch/logs"
    case $kind in
    f2fs) truncate -s 4G "$scratch/logs" && mkfs.f2fs -q "$scratch/logs" >/dev/null ;;
    9p) mkdir "$scratch/logs" ;;
    esac
    [ "$kind" = ext4 ] || add_modules "$packages"
    (cd "$scratch/root" && find . | "$busybox" cpio -o -H newc 2>/dev/null) >"$scratch/initramfs"

    boot tests "$scratch/tests"
    wait "$machine" || true
    sed -i 's/\r$//' "$scratch/tests"
    part() { sed -n "s/^ *$1: \([^,(]*[^,( ]\).*/\1/p" "$scratch/tests" | head -1; }
    passed=$(awk '/^test result:/ { passed += $4 } END { print passed + 0 }' "$scratch/tests")
    verdict="$passed pass"
    if grep -q ' FAILED$' "$scratch/tests" || ! grep -q '^the task has ended' "$scratch/tests" ||
        { [ ${#tests[@]} -gt 0 ] && [ "$passed" -eq 0 ]; }; then
        verdict="FAILED"
        broken=1
    fi
    records=0
    for ((n = 0; n < kills; n++)); do
        if ! kill_it; then
            records="FAILED after $records"
            broken=1
            break
        fi
        records=$((records + $(wc -l <"$scratch/acked")))
    done
    version=$(sed -n 's/^kernel //p' "$scratch/tests")
    echo "| ${version%-cloud-amd64} | $(part backend) | $(part strategy) |" \
        "$(sed -n 's/^ *direct I\/O: //p' "$scratch/tests") | $verdict |" \
        "$kills times, $records records kept |"
    [ "$verdict" != FAILED ] || grep -aE -A12 'panicked at|FAILED$|^\[.*(BUG|panic)' "$scratch/tests" |
        head -60
done
exit $broken
