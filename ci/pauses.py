#!/usr/bin/env python3
"""Runs ci/test.sh, and stops all of its processes again and again, as an overloaded machine does.

A test that fails here depends on time. Arguments go to ci/test.sh. Needs Linux.

The pauses have no seed, because the same times would not hit the same statements again. To
reproduce a failure, put a sleep of three seconds into the test.
"""

import os
import random
import signal
import subprocess
import sys
import time
from contextlib import ExitStack, suppress
from pathlib import Path

# The longest pause, and the longest time between two.
SECONDS_MAX: float = 3.0


def status(task: Path) -> dict[str, str]:
    """Returns the status of a process or a thread, which is empty if it has ended."""
    try:
        lines = (task / "status").read_text(errors="replace").splitlines()
    except (FileNotFoundError, ProcessLookupError):
        return {}
    return {name: value.strip() for name, _, value in (line.partition(":") for line in lines)}


def thread_states(pid: int) -> set[str]:
    try:
        threads = [status(task) for task in Path(f"/proc/{pid}/task").iterdir()]
    except (FileNotFoundError, ProcessLookupError):
        return set()
    return {thread["State"][0] for thread in threads if thread}


def children(parents: list[int]) -> list[int]:
    found: list[int] = []
    for name in os.listdir("/proc"):
        if name.isdigit() and int(status(Path("/proc", name)).get("PPid", 0)) in parents:
            found.append(int(name))
    return found


def is_stopped(pid: int) -> bool:
    pending = int(status(Path(f"/proc/{pid}")).get("ShdPnd", "0"), 16)
    return bool(pending & 1 << (signal.SIGSTOP - 1)) or "T" in thread_states(pid)


def send(pid: int, number: signal.Signals) -> None:
    with suppress(ProcessLookupError):
        os.kill(pid, number)


def stop(pid: int) -> None:
    send(pid, signal.SIGSTOP)
    for _ in range(100):
        if "R" not in thread_states(pid):
            return
        time.sleep(0.001)


def pause(root: int, seconds: float) -> None:
    # Some tests stop a child themselves, directly or with `kill`, and that child must stay stopped.
    # So whatever might signal a process stops before it and continues after it: its parent, and its
    # younger siblings.
    with ExitStack() as stopped:
        generation = [root]
        while generation:
            for pid in sorted(generation, reverse=True):
                if not is_stopped(pid):
                    stopped.callback(send, pid, signal.SIGCONT)
                    stop(pid)
            generation = children(generation)
        time.sleep(seconds)


def main() -> int:
    if sys.platform != "linux":
        print("SKIPPED the tests with pauses: they need Linux")
        return 0
    # The default action would leave the tests stopped.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    tests = subprocess.Popen([Path(__file__).resolve().with_name("test.sh"), *sys.argv[1:]])
    pauses = 0
    while tests.poll() is None:
        try:
            tests.wait(random.uniform(0, SECONDS_MAX))
        except subprocess.TimeoutExpired:
            pause(tests.pid, random.uniform(0, SECONDS_MAX))
            pauses += 1
    print(f"{pauses} pauses")
    return tests.returncode


if __name__ == "__main__":
    sys.exit(main())
