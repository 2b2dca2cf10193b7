#!/usr/bin/env bash
# Loads the dashboard for Grafana as far as that goes without Grafana: into the typed models of its
# SDK, and each query into a Prometheus that scrapes `examples/prometheus/main.rs`. Fails for a field or
# unit that the models do not know, and for a query that is an error, gives no data, or gives two
# lines with the same legend.
#
# Needs python3 with venv, and fetches grafana-foundation-sdk from PyPI. If prometheus is not on the
# PATH, unpacks Debian's package.
set -euo pipefail
cd "$(dirname "$0")/.."
if ! command -v prometheus >/dev/null && dir=$(ci/debian-packages.sh prometheus prometheus); then
    PATH=$PATH:$dir/usr/bin
fi
for needed in prometheus python3; do
    if ! command -v "$needed" >/dev/null; then
        echo "SKIPPED the dashboard: $needed is missing"
        exit 0
    fi
done
target=${CARGO_TARGET_DIR:-target}
python=$target/dashboard-venv/bin/python
[ -x "$python" ] || python3 -m venv "$target/dashboard-venv"
"$python" -m pip install --quiet --disable-pip-version-check \
    'grafana-foundation-sdk==1769699998!10.1.0'
cargo build --quiet --locked --features metrics --example prometheus

scratch=$(mktemp -d "${TMPDIR:-/tmp}/ringwal-dashboard.XXXXXX")
trap 'kill $(jobs -p) 2>/dev/null || true; wait; rm -rf "$scratch"' EXIT
trap 'exit 130' INT TERM
TMPDIR=$scratch "$target/debug/examples/prometheus" >"$scratch/service.txt" 2>&1 &
# One service under two names: as two machines whose logs have the same path.
cat >"$scratch/prometheus.yml" <<'END'
global: { scrape_interval: 1s }
scrape_configs:
  - job_name: ringwal
    static_configs: [{ targets: ["127.0.0.1:9184", "localhost:9184"] }]
END
port=${PORT:-9185}
prometheus --config.file "$scratch/prometheus.yml" --storage.tsdb.path "$scratch/data" \
    --web.listen-address "127.0.0.1:$port" >"$scratch/prometheus.txt" 2>&1 &
if ! "$python" scripts/dashboard/check.py examples/prometheus-dashboard.json \
    "http://127.0.0.1:$port"; then
    tail -n 5 "$scratch/service.txt" "$scratch/prometheus.txt"
    exit 1
fi
