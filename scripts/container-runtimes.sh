#!/usr/bin/env bash
# Runs the command as PID 1 of real containers, in runc and in gVisor: the README's job, a kill with
# a reopen, a stop by SIGTERM, and a second writer. The containers have no network and no image:
# their root is the command with its libraries. Needs root and jq, and gets missing runtimes from
# Debian.
#
#   scripts/container-runtimes.sh [RINGWAL]     without RINGWAL, it builds the command
set -euo pipefail
if [ "$EUID" -ne 0 ] || ! command -v jq >/dev/null || ! unshare --mount true; then
    echo "SKIPPED containers: they need root, jq and mount namespaces"
    exit 0
fi
# gVisor leaves a mount behind, which ends with this namespace.
if [ -z "${RINGWAL_OWN_MOUNTS:-}" ]; then
    work=$(mktemp -d "${TMPDIR:-/var/tmp}/ringwal-containers.XXXXXX")
    trap 'rm -rf "$work"' EXIT
    RINGWAL_OWN_MOUNTS=$work unshare --mount "$0" "$@"
    exit
fi
work=$RINGWAL_OWN_MOUNTS
repo=$(realpath "$(dirname "$0")/..")
if [ $# -eq 0 ]; then
    cd "$repo"
    cargo build --locked --release --features cli
fi
ringwal=$(realpath "${1:-${CARGO_TARGET_DIR:-target}/release/ringwal}")

cd "$work"
umask 022
mkdir -p root/{bin,data,proc}
install -d -o 1000 root/layer
for program in "$ringwal" /bin/true; do
    for library in $(ldd "$program" | grep -o '/[^ ]*'); do cp -L --parents "$library" root; done
done
install "$ringwal" root/bin/ringwal
install /bin/true root/bin/true

runtime=()
remove_containers() {
    for bundle in "$work"/bundles/*; do
        [ ! -d "$bundle" ] || "${runtime[@]}" delete --force "${bundle##*/}" 2>/dev/null || true
    done
    wait
    rm -rf "$work/bundles"
}
trap remove_containers EXIT
trap 'exit 130' INT TERM

fail() {
    echo "FAILED in $name: $*"
    tail -n 3 ./*.err
    exit 1
}

# container NAME PROGRAM [ARGUMENT...]: runs it as user 1000, with the volume at /data, and writes
# NAME.out and NAME.err. CONFIG is a jq filter that changes the configuration.
container() {
    local id=ringwal-$$-$1
    mkdir -p "$work/bundles/$id"
    printf '%s\n' "${@:2}" | jq -Rn --arg root "$work/root" --arg volume "$PWD/volume" '{
        ociVersion: "1.0.0",
        root: {path: $root, readonly: true},
        process: {user: {uid: 1000, gid: 1000}, cwd: "/data", env: ["PATH=/bin"], args: [inputs]},
        mounts: [
            {destination: "/proc", type: "proc", source: "proc"},
            {destination: "/dev", type: "tmpfs", source: "tmpfs"},
            {destination: "/data", type: "bind", source: $volume, options: ["rbind", "rw"]}
        ],
        linux: {namespaces: [{type: "pid"}, {type: "mount"}, {type: "network"}]}
    } | '"${CONFIG:-.}" >"$work/bundles/$id/config.json"
    timeout --signal KILL 300 "${runtime[@]}" run --bundle "$work/bundles/$id" "$id" \
        >"$1.out" 2>"$1.err"
}

# start NAME ARGUMENT...: starts the command, and waits for its first output.
start() {
    container "$1" ringwal "${@:2}" <&0 &
    started=$!
    for _ in $(seq 1200); do
        [ ! -s "$1.out" ] || return 0
        sleep 0.1
    done
    fail "$1 printed nothing"
}

# stop NAME SIGNAL CODE: signals the container that was started last, and checks its exit code.
stop() {
    local code=0
    "${runtime[@]}" kill "ringwal-$$-$1" "$2"
    wait "$started" || code=$?
    [ "$code" = "$3" ] || fail "SIG$2 ended $1 with $code instead of $3"
}

# reopen NAME: recovers the log NAME, which must have all that the container NAME acknowledged.
reopen() {
    container "$1-reopened" ringwal recover "$1" --format digest || fail "$1 does not reopen"
    # A kill can cut the last line short.
    grep -E ' [0-9a-f]{16}$' "$1.out" | sort >acknowledged || fail "$1 acknowledged nothing"
    [ -z "$(sort "$1-reopened.out" | comm -23 acknowledged -)" ] || fail "$1 has lost records"
}

check_runtime() {
    seq 100000 | container job ringwal append job --threads 8 || fail "the README's job"
    container dump ringwal dump job --format raw || fail "dump"
    sort -n dump.out | cmp - <(seq 100000) || fail "the job's records differ"

    start killed append killed --acks --generate 100000000 --window 8
    stop killed KILL 137
    reopen killed

    start stopped append stopped --acks --generate 100000000 --window 8
    stop stopped TERM 0
    [ "$("$ringwal" stat volume/stopped --json | jq .closed)" = true ] || fail "no clean close"
    reopen stopped
    start tail tail stopped --follow
    stop tail TERM 143

    # The old writer is idle, so that it stays alive even if the new one is admitted.
    mkfifo input
    exec 3<>input
    echo record >&3
    start old append shared --acks <input
    if container new ringwal append shared; then
        grep -q '^warning: .*gVisor.*stop the old container' new.err || fail "two writers, unwarned"
    else
        grep -q 'process 1 of its own container' new.err || fail "the refusal of a second writer"
    fi
    stop old KILL 137

    if [ "$name" = runsc ]; then
        CONFIG='.root.readonly = false' container layer ringwal append /layer/log || fail "the root"
        grep -q '^warning: .*in memory.*on a volume' layer.err || fail "no warning about the root"
    else
        CONFIG='.linux.resources = {pids: {limit: 16}, memory: {limit: (64 * 1048576)}}' \
            container limited ringwal append job --generate 100000 || fail "the manual's limits"
    fi
}

for name in runc runsc; do
    if ! program=$(command -v $name); then
        if ! unpacked=$("$repo/ci/debian-packages.sh" $name $name); then
            echo "SKIPPED $name: $unpacked"
            continue
        fi
        program=$(PATH=$unpacked/usr/bin:$unpacked/usr/sbin command -v $name)
    fi
    runtime=("$program" --root "$work/$name/state")
    # Older releases of gVisor put no overlay on the root by default.
    [ $name != runsc ] || runtime+=(--network=none --ignore-cgroups --overlay2=root:memory)
    install -d -o 1000 "$work/$name/volume"
    cd "$work/$name"
    if container trial true; then
        check_runtime
        echo "ok: $("$program" --version | sed -n 1p)"
    else
        echo "SKIPPED $name: it cannot start a container: $(tail -n 1 trial.err)"
    fi
    remove_containers
done </dev/null
