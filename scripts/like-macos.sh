#!/usr/bin/env bash
# Runs ci/test.sh under as many conditions of macOS as Linux can imitate, and prints SKIPPED for the
# others. Arguments go to `cargo test`. For case-insensitive names, set TMPDIR to such a file system;
# for bash 3.2, put it first on the PATH. This is no substitute for a Mac: the kernel is still Linux.
#
# A sync takes 4 to 20 ms on a Mac, so the script also fails if the tests make too many of them.
# With `--each` as its first argument, it lists the syncs and the CPU time of each test instead. Each
# test then has a process of its own, and repeats the setup that it otherwise shares with others.
set -euo pipefail
syncs_max=115000
each=false
if [ "${1:-}" = --each ]; then
    each=true
    shift
fi
cd "$(dirname "$0")/.."
work=$(realpath -m "${CARGO_TARGET_DIR:-target}/like-macos")
root=$(mktemp -d -t like-macos.XXXXXX)
trap 'rm -rf "$root"' EXIT
rm -rf "$work/source" "$work/tools"
mkdir -p "$work/source" "$work/tools"

# In a copy of the source, the code and tests for Linux are switched off, which leaves the std
# backend with its portable calls, and /proc, /sys, /dev/shm and /dev/full do not exist. Code with
# a variant for macOS keeps the one for Linux in its place. Unchanged files are not built again.
git ls-files -z --cached --others --exclude-standard |
    tar --null --ignore-failed-read -T - -cf - | tar -C "$work/source" -xf -
while IFS= read -r file; do
    sed -E '/"macos"/!s/"linux"/"none"/g; s,"/(proc|sys|dev/shm|dev/full)\b,"/no,g' "$file" \
        >"$work/source/$file"
    touch -r "$file" "$work/source/$file"
done < <(git grep --untracked -L 'cfg(target_os = "macos")' -- '*.rs')

# TMPDIR is long, ends in a slash, and is reached through a symbolic link.
folder=folders/zz/zyxvpxvq6csfxvn_n0000000000000/T
mkdir -p "$root/private/var/$folder"
ln -s private/var "$root/var"
[ -e "$root/PRIVATE" ] || echo "SKIPPED case-insensitive names: TMPDIR tells case apart"

# On macOS, `sh` is bash, and the other tools lack the options of GNU.
ln -s "$(command -v bash)" "$work/tools/sh"
[[ $(bash --version) == *"version 3.2"* ]] || echo "SKIPPED bash 3.2: it is not first on the PATH"
if found=$(ci/debian-packages.sh busybox busybox-static); then
    for tool in awk cat cp df dirname grep head id kill mkfifo mktemp rm sed sort tar tee true; do
        ln -s "$found/bin/busybox" "$work/tools/$tool"
    done
else
    echo "SKIPPED tools other than GNU's: $found"
fi

# Pages have 16 KiB, and every file system copies on write, as APFS does.
# Each sync takes 4 ms more, or a test that runs for a fixed time would make more of them than a Mac
# can. All processes count them in one mapped file, which takes none of their descriptors.
head -c 8 /dev/zero >"$work/tools/syncs"
chmod a+w "$work/tools/syncs"
export LIKE_MACOS_SYNCS=$work/tools/syncs
cc -shared -fPIC -DPAGE_BYTES=16384 -DBUILT_IN='"/like-macos"' \
    -I ci -o "$work/tools/mac.so" -x c - -ldl <<'C'
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/vfs.h>
#include <unistd.h>

#include "large-pages.c"

static _Atomic uint64_t *syncs;

__attribute__((constructor)) static void map_counter(void) {
    int descriptor = open(getenv("LIKE_MACOS_SYNCS"), O_RDWR);
    syncs = mmap(NULL, sizeof *syncs, PROT_READ | PROT_WRITE, MAP_SHARED, descriptor, 0);
    close(descriptor);
}

static int count_sync(long call, int descriptor) {
    if (is_built_here) {
        ++*syncs;
        usleep(4000);
    }
    return syscall(call, descriptor);
}

int fsync(int descriptor) {
    return count_sync(SYS_fsync, descriptor);
}

int fdatasync(int descriptor) {
    return count_sync(SYS_fdatasync, descriptor);
}

int fstatfs(int descriptor, struct statfs *found) {
    int (*next)(int, struct statfs *) = dlsym(RTLD_NEXT, "fstatfs");
    int status = next(descriptor, found);
    if (is_built_here && status == 0)
        found->f_type = BTRFS_SUPER_MAGIC;
    return status;
}
C

# Cargo starts each test binary through this runner, which gives each test its own counter.
if $each; then
    cat >"$work/tools/each" <<'RUNNER'
#!/usr/bin/env bash
set -euo pipefail
if [ "$1" = --one ]; then
    list=$LIKE_MACOS_SYNCS.txt binary=${2##*/} status=0
    LIKE_MACOS_SYNCS=$(mktemp "$LIKE_MACOS_SYNCS.XXXXXX")
    head -c 8 /dev/zero >"$LIKE_MACOS_SYNCS"
    chmod a+w "$LIKE_MACOS_SYNCS"
    TIMEFORMAT='%U %S'
    { time "$2" --exact "$3" --quiet 2>&3 || status=1; } 3>&2 2>"$LIKE_MACOS_SYNCS.cpu"
    awk -v syncs="$(od -An -tu8 "$LIKE_MACOS_SYNCS")" -v test="${binary%-*} $3" \
        '{ printf "%6d syncs %6.2f s  %s\n", syncs, $1 + $2, test }' "$LIKE_MACOS_SYNCS.cpu" >>"$list"
    exit "$status"
fi
# Doctests are counted together.
[[ $1 == "$CARGO_TARGET_DIR"/* ]] || exec "$@"
"$@" --list | sed -n 's/: test$//p' | xargs -r -n 1 -P "$RUST_TEST_THREADS" "$0" --one "$1"
RUNNER
    chmod +x "$work/tools/each"
    host=$(rustc -vV | sed -n 's/^host: //p' | tr a-z- A-Z_)
    export "CARGO_TARGET_${host}_RUNNER=$work/tools/each"
    : >"$work/tools/syncs.txt"
fi

# A Mac with eight cores runs twelve tests at a time, within 256 open files.
ulimit -Sn 256
status=0
PATH=$work/tools:$PATH TMPDIR=$root/var/$folder/ RUST_TEST_THREADS=12 CARGO_TARGET_DIR=$work \
    LD_PRELOAD=$work/tools/mac.so "$work/source/ci/test.sh" "$@" || status=$?

read -r syncs < <(od -An -tu8 "$work/tools/syncs")
if $each; then
    sort -n "$work/tools/syncs.txt"
    echo "$syncs syncs in doctests"
    exit "$status"
fi
echo "$syncs syncs"
if [ "$syncs" -gt "$syncs_max" ]; then
    echo "the limit is $syncs_max syncs: use fewer rounds, larger batches or the simulated disk" >&2
    echo "'$0 --each' lists the syncs of each test" >&2
    exit 1
fi
exit "$status"
