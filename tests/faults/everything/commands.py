"""Runs the real `kraft` command for the operator, and interrupts it at a drawn moment."""

import contextlib
import json
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.faults.harness.cluster import KRAFT
from tests.waiting import wait_until

COMMAND_S = 180.0


@dataclass(frozen=True, slots=True)
class Result:
    code: int
    """Negative if a signal has ended the command."""
    output: str
    errors: str

    @property
    def document(self) -> Any:
        return json.loads(self.output)

    @property
    def is_done(self) -> bool:
        """A restore has done all that it can also if it names groups that it has left alone.

        A queue counts as running for 30 s after its last request. Its jobs then come again, which loses none.
        A take-over may also name a topic that was deleted before, for which health has advice too.
        """
        is_named = "has workers over HTTP" in self.errors or "of the remote storage has deleted it" in self.errors
        is_exhausted = "all that it has is restored" in self.errors  # the checkpoint is incomplete
        return self.code == 0 or (self.code == 1 and (is_named or is_exhausted))

    def __str__(self) -> str:
        return f"exit code {self.code}: {(self.output + self.errors).strip()[-1500:]}"


@dataclass(frozen=True, slots=True)
class Interruption:
    after_s: float
    """Counted from the command's first connection, since the time until then depends on the machine's load alone."""
    strike: Callable[[subprocess.Popen[str]], None]


def run(servers: str, *words: str, journal: Path, interruption: Interruption | None = None) -> Result:
    """Run the command to its end, and add it to the journal with all that it printed."""
    address = ["-b", servers] if servers else []
    command, pipe, began = [str(KRAFT), *address, "--yes", *words], subprocess.PIPE, time.strftime("%H:%M:%S")
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=pipe, stderr=pipe, text=True) as process:
        try:
            if interruption is not None:
                wait_until(lambda: process.poll() is not None or _has_connected(process.pid), "the command connects")
                with contextlib.suppress(subprocess.TimeoutExpired):
                    process.wait(interruption.after_s)
                if process.poll() is None:
                    interruption.strike(process)
            output, errors = process.communicate(timeout=COMMAND_S)
        finally:
            process.kill()
    result = Result(process.returncode, output, errors)
    with journal.open("a") as lines:
        lines.write(f"{began} to {time.strftime('%H:%M:%S')} $ kraft {' '.join(words)}\n{result}\n")
    assert "Traceback" not in errors, f"kraft {' '.join(words)}: {result}"
    return result


def _has_connected(pid: int) -> bool:
    """Whether the process has a TCP socket; an event loop has sockets of another kind from its start."""
    with contextlib.suppress(OSError):
        links = {str(descriptor.readlink()) for descriptor in Path(f"/proc/{pid}/fd").iterdir()}
        rows = Path(f"/proc/{pid}/net/tcp").read_text().splitlines()[1:]
        return any(f"socket:[{row.split()[9]}]" in links for row in rows)
    return False
