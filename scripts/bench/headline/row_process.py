"""Measures each row in a process of its own, so that no client's thread outlives its row, and a row can time out."""

import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

import msgspec

from scripts.bench.headline.figures import Figure
from scripts.bench.headline.rows import ROWS, Plan

ROW_S_MAX: Final = 600
"""Without the warm-ups."""
WARM_UPS_MAX: Final = 3


def measure(name: str, plan: Plan) -> list[Figure] | None:
    """Return the row's figures, or None if it has failed and printed the reason."""
    limit_s = ROW_S_MAX + WARM_UPS_MAX * max(plan.warm_up_s, plan.cpu_warm_up_s)
    with tempfile.NamedTemporaryFile(prefix="kraft-bench-") as file:
        command = [sys.executable, "-m", __name__, name, msgspec.json.encode(plan).decode(), file.name]
        # In a session of its own, it gets no Ctrl-C beside the signal below, which would interrupt its cleanup.
        with subprocess.Popen(command, start_new_session=True) as process:
            try:
                process.wait(limit_s)
            except subprocess.TimeoutExpired:
                print(f"bench: {name} has not ended within {limit_s:g} s", file=sys.stderr)
            finally:
                process.terminate()
                process.wait()
        if process.returncode:
            return None
        return msgspec.json.decode(Path(file.name).read_bytes(), type=list[Figure])


def main() -> None:
    name, plan, file = sys.argv[1:]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(f"bench: {name} was stopped"))  # so that its servers end too
    figures = ROWS[name](msgspec.json.decode(plan, type=Plan))
    Path(file).write_bytes(msgspec.json.encode(figures))
    os._exit(0)  # the servers have ended, and librdkafka's clients would wait for them while they close


if __name__ == "__main__":
    main()
