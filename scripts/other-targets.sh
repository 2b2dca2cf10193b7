#!/usr/bin/env bash
# Builds the library and tests for targets that this machine is not, and runs them here: static
# programs with musl, 32 bits, AArch64 and big-endian under QEMU, and Windows under Wine.
#
#   scripts/other-targets.sh [TARGET...]     without TARGET, all of those below
#
# TESTS='NAME...' chooses modules of tests/log and tests/facades, and `lib` for the unit tests. The
# command is built with musl only: its tests start programs.
set -uo pipefail
cd "$(dirname "$0")/.."
targets=(x86_64-unknown-linux-musl i686-unknown-linux-gnu aarch64-unknown-linux-gnu
    s390x-unknown-linux-gnu x86_64-pc-windows-gnu)
[ $# -eq 0 ] || targets=("$@")
read -ra tests <<<"${TESTS-lib api events kv}"

export CARGO_INCREMENTAL=0 CARGO_FEATURE_PURE=1 CARGO_PROFILE_DEV_DEBUG=0
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}/other-targets")
export CARGO_TARGET_DIR

# Sets $linker, $runner, $flags and $level for the target $1; or fails, and $why has what it lacks.
prepare() {
    linker= runner= flags="-C target-feature=+crt-static" level=0 why=
    features=sim,stream,tracing,metrics,datawal,machine
    case $1 in
    x86_64-unknown-linux-musl)
        linker=cc features+=,cli
        ;;
    i686-unknown-linux-gnu)
        linker=i686-linux-gnu-gcc
        needs $linker gcc-i686-linux-gnu
        ;;
    aarch64-unknown-linux-gnu | s390x-unknown-linux-gnu)
        linker=${1%%-*}-linux-gnu-gcc runner=qemu-${1%%-*}
        needs "$linker" "gcc-${1%%-*}-linux-gnu"
        needs "$runner" qemu-user
        level=1 # or it would take an hour
        ;;
    x86_64-pc-windows-gnu)
        linker=x86_64-w64-mingw32-gcc-win32 flags=
        needs $linker gcc-mingw-w64-x86-64-win32
        needs wine "wine wine64" && runner=wine
        [ -n "$why" ] || prepare_wine
        ;;
    *) why="no linker for it is known here" ;;
    esac
    [ -n "$why" ] || rustup target add "$1" 2>/dev/null || why="rustup cannot add it"
    [ -z "$why" ]
}
needs() { command -v "$1" >/dev/null || { why+=" apt-get install $2;" && false; }; }

# Wine before 9 lacks the library from which std takes random numbers.
prepare_wine() {
    export WINEPREFIX=$CARGO_TARGET_DIR/wineprefix WINEDEBUG=-all WINEDLLOVERRIDES='mscoree,mshtml='
    mkdir -p "$WINEPREFIX"
    wine wineboot --init >/dev/null 2>&1
    local library=$WINEPREFIX/drive_c/windows/system32/bcryptprimitives.dll
    [ -e "$library" ] || "$linker" -shared -o "$library" -x c - -ladvapi32 <<'C'
#include <windows.h>
BOOLEAN NTAPI SystemFunction036(PVOID, ULONG);
__declspec(dllexport) BOOL WINAPI ProcessPrng(PBYTE bytes, SIZE_T len) {
    return SystemFunction036(bytes, (ULONG)len);
}
C
}

said=$(mktemp)
trap 'rm -f "$said"' EXIT
run_tests() {
    local name
    name=$(tr a-z- A-Z_ <<<"$target")
    env "CARGO_TARGET_${name}_LINKER=$linker" "CARGO_TARGET_${name}_RUSTFLAGS=$flags" \
        "CC_${target//-/_}=$linker" \
        ${runner:+"CARGO_TARGET_${name}_RUNNER=$runner"} \
        cargo test --locked --target "$target" --no-fail-fast \
        --config "profile.test.opt-level=$level" --config profile.test.build-override.opt-level=0 \
        --features "$features" "$@" >>"$said" 2>&1 || broken=1
}
broken=0
for target in "${targets[@]}"; do
    if ! prepare "$target"; then
        echo "SKIPPED $target: $why"
        continue
    fi
    : >"$said"
    [[ " ${tests[*]} " != *" lib "* ]] || run_tests --lib
    skip=()
    if [[ $runner == qemu-* ]]; then
        skip=(--skip an_event_that_found_no_room_is_not_remembered)
        echo "SKIPPED $target, ${skip[1]}: it starts itself, without the emulator"
    fi
    [ "${tests[*]}" = lib ] || run_tests --test log --test facades -- "${tests[@]/%/::}" "${skip[@]}"
    awk -v target="$target" '
        /^test result:/ { passed += $4; failed += $6 }
        END { print target ": " passed + 0 " tests pass, " failed + 0 " fail" }' "$said"
    grep -aE '^error|panicked at|^test .* FAILED|signal:' "$said" | head -60
done
exit $broken
