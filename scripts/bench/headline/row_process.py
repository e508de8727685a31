"""Measures each row in a process of its own, so that no client's thread outlives its row, and a row can time out."""

import contextlib
import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

import msgspec

from scripts.bench.headline.figures import Figure
from scripts.bench.headline.rows import ROWS, Plan
from scripts.bench.peers.processes import KILL_S_MAX, wait_or_kill

COMMAND: Final = (sys.executable, "-m", __name__)
ROW_S_MAX: Final = 600
"""Without the warm-ups."""
WARM_UPS_MAX: Final = 6
"""A row of writes warms Kafka up for three loads, each with and without an fsync."""
CLEANUP_S_MAX: Final = 60
"""For a row to stop its servers after SIGTERM."""
FOLDER_VARIABLE: Final = "BENCH_ROW_FOLDER"
"""Marks all processes of a row, which inherit it. Servers have their own sessions, and outlive their parents."""


def measure(name: str, plan: Plan) -> list[Figure] | None:
    """Return the row's figures, or None if it has failed and printed the reason. Its processes and data are gone."""
    limit_s = ROW_S_MAX + WARM_UPS_MAX * max(plan.warm_up_s, plan.cpu_warm_up_s)
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="kraft-bench-", dir=plan.directory))
        stack.callback(_kill_processes, folder)
        file = Path(folder, "figures.json")
        command = [*COMMAND, name, msgspec.json.encode(plan._replace(directory=folder)).decode(), str(file)]
        # In a session of its own, it gets no Ctrl-C beside the signal below, which would interrupt its cleanup.
        process = subprocess.Popen(command, start_new_session=True, env={**os.environ, FOLDER_VARIABLE: folder})
        try:
            process.wait(limit_s)
        except subprocess.TimeoutExpired:
            print(f"bench: {name} has not ended within {limit_s:g} s", file=sys.stderr)
            return None
        finally:
            process.terminate()
            wait_or_kill(process, timeout_s=CLEANUP_S_MAX)
        if process.returncode:
            return None
        return msgspec.json.decode(file.read_bytes(), type=list[Figure])


def _kill_processes(folder: str) -> None:
    """Kill what the row with this folder has left running. End the program if a process survives that."""
    deadline_s = time.monotonic() + KILL_S_MAX
    while pids := _pids(folder):
        if time.monotonic() >= deadline_s:
            sys.exit(f"bench: the processes {pids} still run {KILL_S_MAX} s after SIGKILL, and would slow other rows")
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        time.sleep(0.05)


def _pids(folder: str) -> list[int]:
    mark = os.fsencode(f"{FOLDER_VARIABLE}={folder}")
    pids = []
    for process in Path("/proc").iterdir():
        with contextlib.suppress(OSError):  # it has just ended, or belongs to another user
            if process.name.isdigit() and mark in (process / "environ").read_bytes().split(b"\0"):
                pids.append(int(process.name))
    return pids


def main() -> None:
    name, plan, file = sys.argv[1:]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(f"bench: {name} was stopped"))  # so that its servers end too
    figures = ROWS[name](msgspec.json.decode(plan, type=Plan))
    Path(file).write_bytes(msgspec.json.encode(figures))
    os._exit(0)  # the servers have ended, and librdkafka's clients would wait for them while they close


if __name__ == "__main__":
    main()
