#!/usr/bin/env bash
# What a user of the published package gets: it builds from its own files with the oldest versions of
# its dependencies that Cargo.toml allows, its documentation builds as docs.rs does it, and its
# dependencies have no known holes.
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

say "the archive from its packaged files"
cargo package --locked --allow-dirty --no-verify --quiet -p ringwal -p ringwal-archive
archive=ringwal-archive-$(cargo pkgid -p ringwal-archive | sed 's/.*[#@]//')
# Outside the repository, so that no path can lead back into it.
outside=$(mktemp -d)
trap 'rm -rf "$outside"' EXIT
for name in "$crate" "$archive"; do tar -xzf "$target/package/$name.crate" -C "$outside"; done
ls "$outside/$archive"/LICENSE-{APACHE,MIT}
CARGO_TARGET_DIR=$target/packaged cargo check --all-features \
    --manifest-path "$outside/$archive/Cargo.toml" \
    --config "patch.crates-io.ringwal.path='$outside/$crate'"

say "the archive from a git URL"
CARGO_TARGET_DIR=$target/packaged cargo install --locked --debug --root "$outside" \
    --git "file://$PWD" --rev "$(git rev-parse HEAD)" ringwal-archive
"$outside/bin/ringwal-archive" --version

say "documentation as on docs.rs"
features=$(sed -n '/^\[package.metadata.docs.rs\]/,/^$/ s/^features = \[\(.*\)\]/\1/p' Cargo.toml)
RUSTDOCFLAGS="--cfg docsrs -D warnings" CARGO_TARGET_DIR=$target/docsrs \
    cargo doc --locked --no-deps --features "${features//[\" ]/}"

say "licences, sources and advisories"
if cargo deny --version >/dev/null 2>&1; then
    cargo deny --locked check
else
    echo "SKIPPED advisories: there is no cargo-deny; tests/repo/package.rs checks licences and sources"
fi
