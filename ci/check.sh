#!/usr/bin/env bash
# Static checks: format, clippy and documentation for each set of features, clippy for macOS and
# Windows, the public API, linters for scripts, and the files that only long runs use.
#
#   ci/check.sh full       also lints the tests with fewer features
#   ci/check.sh platforms  only lints for macOS and Windows
#   ci/check.sh scripts    checks only what needs no Rust
set -euo pipefail
cd "$(dirname "$0")/.."
mode=${1:-}
case $mode in
    "" | full | platforms | scripts) ;;
    *) echo "usage: $0 [full | platforms | scripts]" >&2 && exit 2 ;;
esac
targets=--lib
[ "$mode" != full ] || targets=--all-targets
macos=aarch64-apple-darwin
windows=x86_64-pc-windows-msvc
linters=$PWD/target/linters
# shellcheck source=ci/python.sh
. ci/python.sh
for name in python actionlint mypy ruff shellcheck; do PATH=$PATH:$linters/$name/bin; done

say() { printf '\n== %s\n' "$*"; }

# The versions are pinned, so that a new lint cannot fail an unchanged tree. A distribution's
# package of shellcheck keeps its version too.
install_linter() {
    local dir version
    case $1 in
        actionlint) version=1.7.12 ;;
        mypy) version=2.5.0 ;;
        ruff) version=0.17.9 ;;
        shellcheck) version=0.11.0 ;;
        *) return 1 ;;
    esac
    case $1 in
        shellcheck) dir=$(ci/debian-packages.sh shellcheck shellcheck) && PATH=$PATH:$dir/usr/bin ;;
        ruff | mypy)
            python3 -m venv "$linters/python" && "$linters/python/bin/pip" install -q "$1==$version"
            ;;
        actionlint) false ;;
    esac || micromamba create -qy -p "$linters/$1" -c conda-forge "$1=$version"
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

# clippy_for TARGET OPTION...
clippy_for() {
    say "clippy for $1"
    if ! rustup target add "$1" 2>/dev/null; then
        echo "SKIPPED clippy for $1: rustup cannot add its standard library"
        return
    fi
    # Nothing is linked or run, so the C code of dependencies and blake3's assembly are left out.
    CC=true AR=true CARGO_FEATURE_PURE=1 \
        cargo clippy --locked --all-features --bins --target "$@" -- -D warnings
}

lint_platforms() {
    # With the tests, because the README's test command must compile on a Mac.
    clippy_for "$macos" --all-targets
    clippy_for "$windows" --lib
}

if [ "$mode" = platforms ]; then
    lint_platforms
    exit
fi

# These files are older than the linters.
exempt=(':!scripts/'{datawal-suite,file-systems,old-kernels,other-targets,power-cuts/run,sanitize}.sh)
lint shellcheck '*.sh' .ci/run "${exempt[@]}"
if [ "$(uname)" = Linux ]; then
    lint 'cc -fsyntax-only -Wall -Wextra -Wpedantic -Wshadow -Werror' 'scripts/*.c'
fi
lint 'ruff check --no-cache --target-version py311' '*.py'
lint 'mypy --strict --cache-dir target/mypy' '*.py' ':!tests' ':!*/test_*.py'
lint actionlint '.github/workflows/*.yml'

say "each mutation matches the source exactly once"
scripts/mutations/mutate.py check
[ "$mode" != scripts ] || exit 0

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
scripts/interface/run.sh

lint_platforms

say "documentation"
RUSTDOCFLAGS="-D warnings" cargo doc --locked --no-deps --all-features
RUSTDOCFLAGS="-D warnings" cargo doc --locked --no-deps
