#!/usr/bin/env bash
# Runs a command with a private object store:
#
#     scripts/s3-server.sh [--minio|--seaweedfs|--azurite] COMMAND [ARGUMENT...]
#
# The server, MinIO by default, is taken from the PATH or else installed into target/, from
# conda-forge and for Azurite from npm. It listens on free ports of 127.0.0.1, sends no telemetry,
# and keeps its data in TMPDIR. The command finds it in RINGWAL_S3_SERVER, RINGWAL_S3_ENDPOINT,
# RINGWAL_S3_BUCKET, RINGWAL_S3_KEY and RINGWAL_S3_SECRET; for Azurite, the last three are the
# container, the account and its key. MinIO also has the versioned bucket BUCKET-locked, with Object
# Lock. If there is no server, the command runs without these variables.
set -euo pipefail
server=minio
case ${1:-} in --minio | --seaweedfs | --azurite) server=${1#--} && shift ;; esac
if [ $# -eq 0 ] || [[ $1 == -* ]]; then
    echo "usage: $0 [--minio|--seaweedfs|--azurite] COMMAND [ARGUMENT...]" >&2
    exit 2
fi
home=$(cd "$(dirname "$0")/.." && pwd)/target/servers/$server
unset RINGWAL_S3_ENDPOINT

skip() {
    echo "SKIPPED the server $server: $1" >&2
    shift
    exec "$@"
}

conda() { micromamba create -qy -p "$home" -c conda-forge "$1"; }
install() {
    case $server in
        minio) conda minio-server ;;
        seaweedfs) conda seaweedfs ;;
        azurite)
            conda nodejs=26 && PATH=$search npm install --global --prefix "$home" \
                --ignore-scripts --no-audit --no-fund azurite@3
            ;;
    esac
}

case $server in
    minio) name=minio ;;
    seaweedfs) name=weed ;;
    azurite) name=azurite-blob ;;
esac
search=$home/bin:$PATH
[[ $(curl --help all 2>/dev/null) == *--aws-sigv4* ]] || skip "it needs curl 7.75 or newer" "$@"
if ! program=$(PATH=$search command -v "$name"); then
    install >&2 || skip "$name is not on the PATH and could not be installed" "$@"
    program=$home/bin/$name
fi

random() { od -An -N"$1" -tx1 /dev/urandom | tr -d ' \n'; }
# An Azure account has at most 24 characters, and its key must be valid base64.
key=key$(random 10) secret=$(random 12) bucket=ringwal pid=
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

# Starts the server on `port`, and sets the text with which it announces that it listens there.
launch() {
    local command data=$dir/$port
    mkdir -p "$data"
    case $server in
        minio)
            announcement="API: http://$address"
            command=(MINIO_ROOT_USER="$key" MINIO_ROOT_PASSWORD="$secret" MINIO_UPDATE=off
                MINIO_BROWSER=off MINIO_CALLHOME_ENABLE=off
                "$program" server --address "$address" "$data")
            ;;
        seaweedfs)
            announcement="S3 API Server .* at http port $port"
            command=(AWS_ACCESS_KEY_ID="$key" AWS_SECRET_ACCESS_KEY="$secret"
                "$program" server -dir="$data" -ip=127.0.0.1 -ip.bind=127.0.0.1
                -master.telemetry=false -master.volumeSizeLimitMB=1024 -volume.max=64
                -s3 -s3.ip.bind=127.0.0.1 -s3.port="$port" -s3.port.iceberg=0
                -s3.localSocket="$data/s3.sock" -filer.localSocket="$data/filer.sock")
            local next=$port option
            for option in s3.port.grpc {master,volume,filer}.port{,.grpc}; do
                command+=("-$option=$((++next))")
            done
            ;;
        azurite)
            announcement="listens on http://$address"
            command=(AZURITE_ACCOUNTS="$key:$secret" "$program" --blobHost 127.0.0.1
                --blobPort "$port" --location "$data" --disableTelemetry --silent
                --skipApiVersionCheck)
            ;;
    esac
    (cd "$data" && exec env -i HOME="$dir" PATH="$search" "${command[@]}") >"$dir/server.log" 2>&1 &
    pid=$!
}

# put PATH [OPTION...] sends a request, and put_s3 signs it.
put() { curl -q -fs --noproxy '*' --max-time 30 -o /dev/null -X PUT "${@:2}" "http://$address/$1"; }
put_s3() {
    put "$@" -u "$key:$secret" --aws-sigv4 aws:amz:us-east-1:s3 \
        -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD'
}

create_container() {
    local date version=2023-11-03 signature
    date=$(LC_ALL=C date -u '+%a, %d %b %Y %T GMT')
    signature=$(
        printf 'PUT\n\n\n\n\n\n\n\n\n\n\n\nx-ms-date:%s\nx-ms-version:%s\n/%s\nrestype:container' \
            "$date" "$version" "$key/$key/$bucket" |
            PATH=$search node -e 'console.log(require("crypto")
                .createHmac("sha256", Buffer.from(process.argv[1], "base64"))
                .update(require("fs").readFileSync(0)).digest("base64"))' "$secret"
    )
    put "$key/$bucket?restype=container" -H "x-ms-date: $date" -H "x-ms-version: $version" \
        -H "Authorization: SharedKey $key:$signature"
}

create_buckets() {
    local rule='<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>'
    rule+='<DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention>'
    rule+='</Rule></ObjectLockConfiguration>'
    case $server in
        minio)
            put_s3 "$bucket" && put_s3 "$bucket-locked" -H 'x-amz-bucket-object-lock-enabled: true' &&
                put_s3 "$bucket-locked?object-lock=" -H 'Content-Type: text/xml' --data "$rule"
            ;;
        seaweedfs) put_s3 "$bucket" ;;
        azurite) create_container ;;
    esac
}

# The server exits if a port is taken, and receives no request until it has announced its address.
start() {
    launch
    for _ in $(seq 900); do
        kill -0 "$pid" 2>/dev/null || break
        if grep -qs "$announcement" "$dir/server.log" && create_buckets; then return 0; fi
        sleep 0.1
    done
    stop
    return 1
}

for attempt in 1 2 3 4 5; do
    # These ports are below the range that the system assigns to clients.
    port=$((20000 + RANDOM % 12000))
    address=127.0.0.1:$port
    if start; then break; fi
    if [ "$attempt" -eq 5 ]; then
        echo "the server $server did not start:" >&2
        cat "$dir/server.log" >&2
        exit 1
    fi
done

RINGWAL_S3_SERVER=$server RINGWAL_S3_ENDPOINT=http://$address RINGWAL_S3_BUCKET=$bucket \
    RINGWAL_S3_KEY=$key RINGWAL_S3_SECRET=$secret "$@"
