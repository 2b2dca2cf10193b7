#!/usr/bin/env bash
# Unpacks Debian packages, and what they need and this machine lacks, into a folder, and prints its
# path. Nothing is installed, and root is not needed. Where they cannot be had, prints why and fails.
#
#   ci/debian-packages.sh NAME PACKAGE...      into $RINGWAL_CACHE/NAME, or ~/.cache/ringwal/NAME
#   SUITES='bullseye trixie' ci/debian-packages.sh NAME PACKAGE...     from these releases of Debian
#
# A folder that exists is taken as it is; delete it to get newer packages.
set -euo pipefail
name=${1:?usage: ci/debian-packages.sh NAME PACKAGE...}
shift
cache=${RINGWAL_CACHE:-${XDG_CACHE_HOME:-${HOME:-/root}/.cache}/ringwal}
if [ -d "$cache/$name" ]; then
    echo "$cache/$name"
    exit
fi
if ! command -v apt-get >/dev/null || ! command -v dpkg-deb >/dev/null; then
    echo "this is not Debian, whose packages it needs"
    exit 1
fi
mkdir -p "$cache"
new=$(mktemp -d "$cache/new.XXXXXX")
trap 'rm -rf "$new"' EXIT
cd "$new"
mkdir -p lists/partial apt/archives/partial parts root

# Lists and downloads of our own; the sources are the system's, unless there are SUITES.
options=(-q -y -o "Dir::State::Lists=$new/lists" -o "Dir::Cache=$new/apt"
    -o APT::Sandbox::User=root -o Debug::NoLocking=1)
if [ -n "${SUITES:-}" ]; then
    keys=/usr/share/keyrings/debian-archive-keyring.gpg
    for suite in $SUITES; do
        archive=debian
        [[ $suite != *-security ]] || archive=debian-security
        echo "deb [signed-by=$keys] http://deb.debian.org/$archive $suite main"
    done >sources
    # What this machine has is of another release, so it does not count.
    : >status
    options+=(-o "Dir::Etc::SourceList=$new/sources" -o "Dir::Etc::SourceParts=$new/parts"
        -o "Dir::State::status=$new/status")
fi
if ! apt-get "${options[@]}" update >said 2>&1; then
    echo "apt-get update failed: $(grep -m1 '^E:' said)"
    exit 1
fi
if ! apt-get "${options[@]}" --no-install-recommends --download-only --reinstall install \
    "$@" >said 2>&1; then
    echo "the packages cannot be downloaded: $(grep -m1 '^E:' said)"
    exit 1
fi
for deb in apt/archives/*.deb; do
    dpkg-deb -x "$deb" root
done
# Another process may have been faster.
mv -T root "$cache/$name" 2>/dev/null || [ -d "$cache/$name" ]
echo "$cache/$name"
