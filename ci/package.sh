#!/usr/bin/env bash
# What a user of the published package gets: it builds from its own files with the oldest versions of
# its dependencies that Cargo.toml allows, both commands install and run, its documentation builds as
# docs.rs does it, and its dependencies have no known holes.
set -euo pipefail
cd "$(dirname "$0")/.."

say() { printf '\n== %s\n' "$*"; }
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
# Options of cargo and rustdoc that are not stable yet, with the compiler that everything else has.
export RUSTC_BOOTSTRAP=1

say "the package with the oldest dependencies"
cargo package --locked --allow-dirty --no-verify --quiet
crate=ringwal-$(cargo pkgid | sed 's/.*[#@]//')
rm -rf "$target/package/$crate"
tar -xzf "$target/package/$crate.crate" -C "$target/package"
(
    cd "$target/package/$crate"
    cargo update --quiet -Z direct-minimal-versions
    CARGO_TARGET_DIR=$target/oldest cargo check --locked --all-features
)

cargo package --locked --allow-dirty --no-verify --quiet -p ringwal -p ringwal-archive
archive=ringwal-archive-$(cargo pkgid -p ringwal-archive | sed 's/.*[#@]//')
# Outside the repository, so that no path can lead back into it.
outside=$(mktemp -d)
trap 'rm -rf "$outside"' EXIT
for name in "$crate" "$archive"; do tar -xzf "$target/package/$name.crate" -C "$outside"; done
ls "$outside/$archive"/LICENSE-{APACHE,MIT}

install() {
    (cd "$outside" && CARGO_TARGET_DIR=$target/packaged CARGO_PROFILE_DEV_DEBUG=false \
        CARGO_INCREMENTAL=0 cargo install --quiet --debug --force --root . "$@")
}

# Appends to a log, archives it, and compares the restored log with the input.
use_commands() (
    PATH=$outside/bin:$PATH
    cd "$(mktemp -d -p "$outside")"
    mkdir bucket
    seq 1000 | ringwal append log
    ringwal-archive run log "file://$PWD/bucket" --once
    ringwal-archive restore "file://$PWD/bucket" restored
    ringwal dump restored --format raw | cmp - <(seq 1000)
)

say "both commands from their packages"
install --locked --path "$crate" --features cli
install --path "$archive" --config "patch.crates-io.ringwal.path='$outside/$crate'"
use_commands

say "both commands from a git URL"
install --locked --git "file://$PWD" --rev "$(git rev-parse HEAD)" ringwal --features cli
install --locked --git "file://$PWD" --rev "$(git rev-parse HEAD)" ringwal-archive
use_commands

say "documentation as on docs.rs"
features=$(sed -n '/^\[package.metadata.docs.rs\]/,/^$/ s/^features = \[\(.*\)\]/\1/p' Cargo.toml)
RUSTDOCFLAGS="--cfg docsrs -D warnings" CARGO_TARGET_DIR=$target/docsrs \
    cargo doc --locked --no-deps --features "${features//[\" ]/}"

say "licences, sources and advisories"
if cargo deny --version >/dev/null 2>&1; then
    cargo deny --locked --workspace check
else
    echo "SKIPPED advisories: there is no cargo-deny; tests/repo/package.rs checks licences and sources"
fi
