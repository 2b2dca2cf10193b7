#!/usr/bin/env bash
# Runs ci/test.sh under as many conditions of macOS as Linux can imitate, and prints SKIPPED for the
# others. Arguments go to `cargo test`. For case-insensitive names, set TMPDIR to such a file system;
# for bash 3.2, put it first on the PATH. This is no substitute for a Mac: the kernel is still Linux.
set -euo pipefail
cd "$(dirname "$0")/.."
work=$(realpath -m "${CARGO_TARGET_DIR:-target}/like-macos")
root=$(mktemp -d)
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

# A Mac with eight cores runs twelve tests at a time, within 256 open files.
ulimit -Sn 256
PATH=$work/tools:$PATH TMPDIR=$root/var/$folder/ RUST_TEST_THREADS=12 CARGO_TARGET_DIR=$work \
    "$work/source/ci/test.sh" "$@"
