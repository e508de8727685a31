"""Servers as processes: started in a temporary folder on 127.0.0.1, observed through /proc, and ended by pid."""

import contextlib
import os
import socket
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from scripts.bench.nodes import PAGE_BYTES, TICKS_PER_S, peak_rss_bytes
from scripts.bench.peers.pump import fail

START_S_MAX: Final = 300
KILL_S_MAX: Final = 30
CACHE: Final = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "kraft-bench"
"""Where the bench looks for servers that were fetched for it."""


class AbsentError(Exception):
    """A server is not on this machine; the text says how to get it."""


@dataclass(frozen=True, kw_only=True)
class Server:
    """A running server, or the nodes of a cluster."""

    name: str
    version: str
    pids: Sequence[int]
    port: int
    """That of the first node for clients."""
    other_port: int = 0
    """Kraft's port for HTTP."""
    authority: Path | None = None
    """The file with the certificate that a client of a secure cluster must trust."""
    admin_password: str = field(default="", repr=False)
    """If set, `port` needs TLS and a login, and this is the password of the superuser `admin`."""

    def cpu_seconds(self) -> float:
        """User and system time of all processes, with that of their ended children."""
        return sum(sum(map(int, _stat(pid)[11:15])) for pid in self.pids) / TICKS_PER_S

    def exact_cpu_seconds(self, *, named: str = "") -> float:
        """The CPU time of the running threads that have this in their name, exact to the nanosecond."""
        spent_ns = 0
        for clock in (clock for pid in self.pids for clock in Path(f"/proc/{pid}/task").glob("*/schedstat")):
            with contextlib.suppress(OSError):  # the thread has just ended
                if named in clock.with_name("comm").read_text(encoding="utf-8"):
                    spent_ns += int(clock.read_text(encoding="ascii").split()[0])
        return spent_ns / 1e9

    def memory_bytes(self) -> int:
        pages = (Path(f"/proc/{pid}/statm").read_text(encoding="ascii").split()[1] for pid in self.pids)
        return sum(map(int, pages)) * PAGE_BYTES

    def peak_memory_bytes(self) -> int:
        return sum(map(peak_rss_bytes, self.pids))


def _stat(pid: int) -> list[str]:
    return Path(f"/proc/{pid}/stat").read_text(encoding="utf-8").rpartition(")")[2].split()


@contextmanager
def running(
    command: Sequence[str], folder: Path, environment: Mapping[str, str] | None = None
) -> Iterator[subprocess.Popen[bytes]]:
    """Run a server in the folder, with its output in `output.log` there.

    Like a node of Kraft, it gets its own session, because Linux may share the cores equally between sessions.
    """
    with (folder / "output.log").open("ab") as log:
        process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            cwd=folder,
            start_new_session=True,
            env={**os.environ, **(environment or {})},
        )
    try:
        yield process
    finally:
        process.kill()  # its data is dropped, and the last node of Kafka would wait for a quorum to let it stop
        process.wait(KILL_S_MAX)


def wait_or_kill(process: subprocess.Popen[bytes], *, timeout_s: float) -> None:
    """Wait for a process that was asked to end. Kill it after `timeout_s`, or if the wait is interrupted."""
    try:
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(timeout_s)
    finally:
        process.kill()
        process.wait(KILL_S_MAX)


def wait_for_port(port: int, process: subprocess.Popen[bytes], folder: Path) -> None:
    deadline_s = time.monotonic() + START_S_MAX
    while time.monotonic() < deadline_s and process.poll() is None:
        try:
            socket.create_connection(("127.0.0.1", port), timeout=1).close()
        except OSError:
            time.sleep(0.005)
        else:
            return
    text = (folder / "output.log").read_text(encoding="utf-8", errors="replace")
    fail(f"{process.args!r} did not listen on port {port}: {text[-2000:]}")
