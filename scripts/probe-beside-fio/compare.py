"""Compares rows of `ringwal probe` with fio, on the disk that probe-beside-fio/run.sh has mounted."""

import json
import os
import statistics
import subprocess
import sys
import tempfile
from typing import NamedTuple

ROUNDS = 3
DIFFERENCE_MAX = 0.15


class Row(NamedTuple):
    """A row of the probe, and the options that make fio do the same."""

    files: str
    method: str
    size: int
    options: str


PREPARED = "--overwrite=1 --size=16m --time_based --runtime=1"
ROWS = [
    Row("prepared", "direct+fdatasync", 4096, f"{PREPARED} --direct=1"),
    Row("prepared", "direct+fdatasync", 65536, f"{PREPARED} --direct=1"),
    Row("prepared", "write+fdatasync", 4096, PREPARED),
    Row("prepared", "write+fdatasync", 65536, PREPARED),
    Row("preallocated", "write+fdatasync", 2300, "--size=22m --runtime=3"),
]
# Only a disk with a cap has a bandwidth that is worth comparing.
INGEST = Row("ingest", "direct+fdatasync", 4 << 20, "--size=64m --time_based --runtime=3 --direct=1")
if os.environ["RINGWAL_BENCH_DISK"] == "gp3":
    ROWS.append(INGEST)


def probe_rates(ringwal: str, directory: str) -> dict[Row, float]:
    report = json.loads(subprocess.check_output([ringwal, "probe", directory, "--json"]))
    rates = {(it["files"], it["method"], it["bytes"]): it["per_second"] for it in report["writes"]}
    rates[INGEST[:3]] = report["ingest"]["mib_per_second"] * 2**20 / INGEST.size
    return {row: rates[row.files, row.method, row.size] for row in ROWS}


def fio_rate(row: Row, directory: str) -> float:
    # The job for Raft must not find blocks that an earlier one has written.
    with tempfile.TemporaryDirectory(dir=directory) as empty:
        command = ["fio", "--name=job", "--rw=write", "--ioengine=sync", "--fdatasync=1"]
        command += [f"--bs={row.size}", *row.options.split(), "--output-format=json"]
        report = json.loads(subprocess.check_output(command, cwd=empty))
    return float(report["jobs"][0]["write"]["iops"])


def main() -> int:
    directory = os.environ["RINGWAL_BENCH_DIR"]
    probes = []
    fios = []
    for _ in range(ROUNDS):
        probes.append(probe_rates(sys.argv[1], directory))
        fios.append({row: fio_rate(row, directory) for row in ROWS})

    print(f"{os.environ['RINGWAL_BENCH_DISK'] + ', writes/s':<37} probe    fio  ratio")
    status = 0
    for row in ROWS:
        probe = statistics.median(it[row] for it in probes)
        fio = statistics.median(it[row] for it in fios)
        line = f"{row.files:<13}{row.method:<17}{row.size:7}{probe:6.0f}{fio:7.0f}{probe / fio:7.2f}"
        if abs(probe / fio - 1) > DIFFERENCE_MAX:
            line += "  FAILED"
            status = 1
        print(line)
    return status


if __name__ == "__main__":
    sys.exit(main())
