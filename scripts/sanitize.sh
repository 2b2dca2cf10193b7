#!/usr/bin/env bash
# Runs the tests of the ring, of the hand-off between callers and the ring thread, and of the API
# with many threads, under AddressSanitizer (with its leak check) and ThreadSanitizer. The latter
# needs the component rust-src. `scripts/sanitize.sh address` runs only the first, `thread` only the
# second.
#
# Checks promise 14.
set -uo pipefail
cd "$(dirname "$0")/.."
host=$(rustc -vV | sed -n 's/^host: //p')
# The sanitizers are options of the compiler that are not stable yet.
export RUSTC_BOOTSTRAP=1
failed=0

run() { # sanitizer, then arguments of cargo
    local sanitizer=$1 started=$SECONDS
    shift
    if RUSTFLAGS="-Zsanitizer=$sanitizer" RUST_BACKTRACE=0 \
        CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-target}/sanitize/$sanitizer" \
        cargo test --profile dev --quiet --target "$host" "$@"; then
        echo "== $sanitizer sanitizer: nothing found, $((SECONDS - started)) s"
    else
        echo "== $sanitizer sanitizer: FAILED after $((SECONDS - started)) s"
        failed=1
    fi
}

# The model of the commit policy has one thread, and would take most of the time.
tests=(io:: buf:: sys:: engine::commit engine::tests --skip commit::tests::model)

address() {
    # These tests make rings fail, and a failed ring leaks on purpose the buffers that the kernel may
    # still write.
    local supp
    supp=$(mktemp)
    echo "leak:ringwal::io::uring::tests::" >"$supp"
    # Only the slow unwinder finds the name of the test.
    LSAN_OPTIONS="suppressions=$supp:print_suppressions=0:fast_unwind_on_malloc=0" \
        run address --lib -- io::uring::tests::
    run address --lib -- "${tests[@]}" segment:: recovery --skip io::uring::tests::
    run address --test log --test facades -- api:: events::
    rm -f "$supp"
}

thread() {
    # The sanitizer does not see the locks of a standard library that was built without it, and
    # would report everything that they protect.
    if [ ! -d "$(rustc --print sysroot 2>/dev/null)/lib/rustlib/src/rust/library" ]; then
        echo "SKIPPED thread sanitizer: the compiler has no source of the standard library;" \
            "rustup component add rust-src"
        return
    fi
    run thread -Zbuild-std --lib -- "${tests[@]}"
    run thread -Zbuild-std --test log --test facades -- api:: events::
}

[ $# -eq 0 ] && set -- address thread
for sanitizer in "$@"; do
    case $sanitizer in
    address | thread) "$sanitizer" ;;
    *) echo "usage: $0 [address] [thread]" >&2 && exit 2 ;;
    esac
done
exit $failed
