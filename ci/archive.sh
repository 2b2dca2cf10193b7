#!/usr/bin/env bash
# The lints and tests of the archive, with a real S3 server. One test kills a writer and an archiver
# ten times and then restores the log; `ci/archive.sh 200` kills them 200 times.
# With --seaweedfs or --azurite, only the tests of the command run, against that server.
# The tests of the README's procedures use the `ringwal` command that ci/test.sh has built.
set -euo pipefail
cd "$(dirname "$0")/.."
server=
case ${1:-} in --seaweedfs | --azurite) server=$1 && shift ;; esac
[[ $# -le 1 && ${1:-10} =~ ^[1-9][0-9]*$ ]] ||
    { echo "usage: $0 [--seaweedfs|--azurite] [KILLS]" >&2 && exit 2; }

# Optimizing the HTTP client would take longer than these tests do, and nothing reads debug info.
export CARGO_PROFILE_DEV_DEBUG=${CARGO_PROFILE_DEV_DEBUG:-false} RINGWAL_ARCHIVE_KILLS=${1:-10}
package=(--locked --all-features -p ringwal-archive)
if [ -n "$server" ]; then
    exec scripts/s3-server.sh "$server" cargo test --profile dev "${package[@]}" --test command
fi
scripts/s3-server.sh cargo test --profile dev "${package[@]}"
# Here and not in ci/check.sh, because this reuses the C code that the tests have built.
cargo clippy --all-targets --no-deps "${package[@]}" -- -D warnings
