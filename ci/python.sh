# shellcheck shell=bash
# Sourced from the repository's root. Puts a python3 of version 3.11 or newer on the PATH, from
# conda-forge if the machine has none, or else ends the script.

has_python() { python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null; }

has_python || PATH=$PWD/target/python/bin:$PATH
if ! has_python && command -v micromamba >/dev/null; then
    micromamba create -qy -p "$PWD/target/python" -c conda-forge python=3.13 || true
    # The shell may remember an older python3.
    hash -r
fi
if ! has_python; then
    echo "$0 needs python3, version 3.11 or newer; install it, or micromamba to get it" >&2
    exit 2
fi
