#!/usr/bin/env bash
# Static checks: format, clippy and documentation for each set of features, the public API,
# linters for scripts, and the files that only long runs use. `ci/check.sh full` also lints the tests
# with fewer features, everything for macOS, and the library and the command for Windows.
# `ci/check.sh scripts` checks only what needs no Rust.
set -euo pipefail
cd "$(dirname "$0")/.."
targets=--lib
[ "${1:-}" != full ] || targets=--all-targets
linters=$PWD/target/linters
# shellcheck source=ci/python.sh
. ci/python.sh
for name in python actionlint mypy ruff shellcheck; do PATH=$PATH:$linters/$name/bin; done

say() { printf '\n== %s\n' "$*"; }

install_linter() {
    local dir
    case $1 in
        shellcheck) dir=$(ci/debian-packages.sh shellcheck shellcheck) && PATH=$PATH:$dir/usr/bin ;;
        ruff | mypy) python3 -m venv "$linters/python" && "$linters/python/bin/pip" install -q "$1" ;;
        actionlint) false ;;
        *) return 1 ;;
    esac || micromamba create -qy -p "$linters/$1" -c conda-forge "$1"
}

# lint 'LINTER [OPTION...]' PATHSPEC...: lints the matching files, and installs the linter if needed.
lint() {
    local command file files=()
    read -ra command <<<"$1"
    say "$1"
    shift
    while IFS= read -r -d '' file; do
        [ ! -e "$file" ] || files+=("$file")
    done < <(git ls-files -z --cached --others --exclude-standard -- "$@")
    if [ ${#files[@]} -eq 0 ]; then
        echo "no files to check"
    elif command -v "${command[0]}" >/dev/null || install_linter "${command[0]}"; then
        "${command[@]}" "${files[@]}"
    else
        echo "SKIPPED ${command[0]}: it is not on the PATH and could not be installed"
    fi
}

# These files are older than the linters.
exempt=(':!scripts/'{datawal-suite,file-systems,old-kernels,other-targets,power-cuts,sanitize}.sh)
lint shellcheck '*.sh' .ci/run "${exempt[@]}"
if [ "$(uname)" = Linux ]; then
    lint 'cc -fsyntax-only -Wall -Wextra -Wpedantic -Wshadow -Werror' 'scripts/*.c'
fi
lint 'ruff check --no-cache' '*.py'
lint 'mypy --strict --cache-dir target/mypy' '*.py' ':!tests' ':!*/test_*.py'
lint actionlint '.github/workflows/*.yml'

say "each mutation matches the source exactly once"
scripts/mutate.py check
[ "${1:-}" != scripts ] || exit 0

say "format"
cargo fmt --all --check

# These packages are workspaces of their own, and their scripts build them with --locked.
for package in fuzz scripts/{compare-peers,datawal-import,machine-crates,power-cuts}; do
    say "lock file of $package"
    cargo metadata --locked --format-version 1 --manifest-path "$package/Cargo.toml" >/dev/null
done

say "clippy"
cargo clippy --locked --all-targets --all-features -- -D warnings
for features in "" "--no-default-features" "--features=machine"; do
    say "clippy $targets ${features:-(default features)}"
    cargo clippy --locked "$targets" ${features:+"$features"} -- -D warnings
done

say "the public API"
scripts/interface.sh

# Nothing is linked or run, so the C code of dependencies need not be compiled.
clippy_for() {
    say "clippy for $1"
    if rustup target add "$1" 2>/dev/null; then
        CC=true AR=true cargo clippy --locked --target "$@" -- -D warnings
    else
        echo "SKIPPED clippy for $1: rustup cannot add its standard library"
    fi
}
if [ "$targets" = --all-targets ]; then
    clippy_for aarch64-apple-darwin --all-targets --all-features
    clippy_for x86_64-pc-windows-gnu --lib --bins --all-features
else
    clippy_for aarch64-apple-darwin --lib --features datawal
fi

say "documentation"
RUSTDOCFLAGS="-D warnings" cargo doc --locked --no-deps --all-features
RUSTDOCFLAGS="-D warnings" cargo doc --locked --no-deps
