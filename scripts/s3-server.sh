#!/usr/bin/env bash
# Runs a command with a private S3 server: scripts/s3-server.sh COMMAND [ARGUMENT...]
#
# The server is MinIO, from the PATH or else installed from conda-forge into target/. It listens on
# a free port of 127.0.0.1 and keeps its data in TMPDIR. The command finds it in
# RINGWAL_S3_ENDPOINT, RINGWAL_S3_BUCKET, RINGWAL_S3_KEY and RINGWAL_S3_SECRET. If there is no
# server, the command runs without these variables.
set -euo pipefail
[ $# -gt 0 ] || { echo "usage: $0 COMMAND [ARGUMENT...]" >&2 && exit 2; }
conda=$(cd "$(dirname "$0")/.." && pwd)/target/servers/minio
unset RINGWAL_S3_ENDPOINT

skip() {
    echo "SKIPPED the S3 server: $1" >&2
    shift
    exec "$@"
}

[[ $(curl --help all 2>/dev/null) == *--aws-sigv4* ]] || skip "it needs curl 7.75 or newer" "$@"
if ! minio=$(PATH=$PATH:$conda/bin command -v minio); then
    micromamba create -qy -p "$conda" -c conda-forge minio-server >&2 ||
        skip "minio is not on the PATH and could not be installed" "$@"
    minio=$conda/bin/minio
fi

random() { od -An -N12 -tx1 /dev/urandom | tr -d ' \n'; }
key=key$(random) secret=$(random) bucket=ringwal pid=
dir=$(mktemp -d)

stop() {
    [ -n "$pid" ] || return 0
    # The data is discarded, so the server need not shut down cleanly.
    kill -KILL "$pid" 2>/dev/null || true
    wait "$pid" 2>/dev/null || true
    pid=
}
trap 'stop; rm -rf "$dir"' EXIT
trap 'exit 1' INT TERM

# Starts the server and creates the bucket. The server exits if the port is taken, and receives no
# request until it has announced its address.
start() {
    env -i HOME="$dir" MINIO_ROOT_USER="$key" MINIO_ROOT_PASSWORD="$secret" MINIO_UPDATE=off \
        MINIO_BROWSER=off MINIO_CALLHOME_ENABLE=off \
        "$minio" server --address "$1" "$dir/data" >"$dir/server.log" 2>&1 &
    pid=$!
    for _ in $(seq 600); do
        kill -0 "$pid" 2>/dev/null || break
        if grep -qs "API: http://$1" "$dir/server.log" &&
            curl -q -fs --noproxy '*' --max-time 10 -o /dev/null -X PUT -u "$key:$secret" \
                --aws-sigv4 aws:amz:us-east-1:s3 -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' \
                "http://$1/$bucket"; then
            return 0
        fi
        sleep 0.1
    done
    stop
    return 1
}

for attempt in 1 2 3 4 5; do
    # These ports are below the range that the system assigns to clients.
    address=127.0.0.1:$((20000 + RANDOM % 12000))
    if start "$address"; then break; fi
    if [ "$attempt" -eq 5 ]; then
        echo "the S3 server did not start:" >&2
        cat "$dir/server.log" >&2
        exit 1
    fi
done

RINGWAL_S3_ENDPOINT=http://$address RINGWAL_S3_BUCKET=$bucket RINGWAL_S3_KEY=$key \
    RINGWAL_S3_SECRET=$secret "$@"
