#!/usr/bin/env bash
# Checks examples/prometheus-alerts.yml with promtool, and runs the rules' unit tests. If promtool
# is not on the PATH, unpacks Debian's package, or else installs conda-forge's.
set -euo pipefail
cd "$(dirname "$0")/../.."
[ $# -eq 0 ] || { echo "usage: $0" >&2 && exit 2; }
rules=examples/prometheus-alerts.yml
conda=$PWD/target/linters/prometheus
PATH=$PATH:$conda/bin

grep -o 'ringwal_[a-z_]*' $rules | sort -u | while read -r name; do
    if ! grep -q "^| \`$name\`" docs/monitoring.md; then
        echo "$rules uses $name, which is not a metric of docs/monitoring.md"
        exit 1
    fi
done

if ! command -v promtool >/dev/null; then
    if dir=$(ci/debian-packages.sh prometheus prometheus) && [ -x "$dir/usr/bin/promtool" ]; then
        PATH=$PATH:$dir/usr/bin
    elif ! micromamba create -qy -p "$conda" -c conda-forge prometheus; then
        echo "SKIPPED the alert rules: promtool is not on the PATH and could not be installed"
        exit 0
    fi
fi
promtool check rules $rules
promtool test rules scripts/alerts/tests.yml
