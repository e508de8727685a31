"""Runs a PostgreSQL server on a free port of 127.0.0.1, for the outbox's benchmark and tests."""

import contextlib
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import psutil

START_S_MAX: Final = 60
USER: Final = "nobody" if os.geteuid() == 0 else None
"""PostgreSQL refuses to run as root."""


def find_programs() -> Path | None:
    """Return the folder with the server's programs, which Debian does not put on PATH."""
    found = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    return None if found is None else Path(found).resolve().parent


class Postgres:
    """One server, which keeps its data and its port between `kill` and `start`."""

    def __init__(self, programs: Path, folder: Path, settings: Sequence[str]) -> None:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            self.port: int = listener.getsockname()[1]
        self._programs = programs
        self._folder = folder
        self._settings = [f"port={self.port}", "listen_addresses=127.0.0.1", "unix_socket_directories=", *settings]
        self._process: subprocess.Popen[bytes] | None = None
        command = [str(programs / "initdb"), "-D", "data", "-U", "kraft", "-A", "trust", "-E", "UTF8", "--no-locale"]
        subprocess.run([*command, "--no-sync"], cwd=folder, user=USER, check=True, stdout=subprocess.DEVNULL)

    def url(self, scheme: str = "postgresql+psycopg") -> str:
        return f"{scheme}://kraft@127.0.0.1:{self.port}/postgres"

    def start(self) -> None:
        command = [str(self._programs / "postgres"), "-D", "data", *(f"--{setting}" for setting in self._settings)]
        log = self._folder / "postgres.log"
        with log.open("ab") as output:
            self._process = subprocess.Popen(command, cwd=self._folder, user=USER, stdout=output, stderr=output)
        probe = [str(self._programs / "pg_isready"), "-q", "-h", "127.0.0.1", "-p", str(self.port), "-U", "kraft"]
        deadline_s = time.monotonic() + START_S_MAX
        while subprocess.run(probe, check=False).returncode:
            if self._process.poll() is not None or time.monotonic() > deadline_s:
                raise RuntimeError(f"PostgreSQL has not started: {log.read_text()[-2000:]}")
            time.sleep(0.02)

    def kill(self) -> None:
        """Kill all of the server's processes, so that it loses what it has only in memory."""
        if self._process is None or self._process.poll() is not None:
            return
        server = psutil.Process(self._process.pid)
        server.suspend()  # so that it starts no further child
        children = server.children()
        _signal_all([*children, server], signal.SIGKILL)
        self._process.wait()
        for child in children:  # a new server does not start while one of them has the shared memory
            with contextlib.suppress(psutil.NoSuchProcess):
                while child.status() != psutil.STATUS_ZOMBIE:
                    time.sleep(0.005)

    @contextlib.contextmanager
    def frozen(self) -> Iterator[None]:
        """Suspend all of the server's processes during the block, so that each connection stays open and silent."""
        assert self._process is not None
        server = psutil.Process(self._process.pid)
        server.suspend()
        children = server.children()
        try:
            _signal_all(children, signal.SIGSTOP)
            yield
        finally:
            _signal_all([*children, server], signal.SIGCONT)

    def stop(self) -> None:
        """Stop the server without a checkpoint. Unlike `kill`, this frees its shared memory."""
        if self._process is not None:
            self._process.send_signal(signal.SIGQUIT)
            self._process.wait()


def _signal_all(processes: Sequence[psutil.Process], number: int) -> None:
    for process in processes:
        with contextlib.suppress(psutil.NoSuchProcess):
            process.send_signal(number)


@contextlib.contextmanager
def postgres(programs: Path, *settings: str, directory: str | None = None) -> Iterator[Postgres]:
    """Run a server with these `name=value` settings in a temporary folder, and remove both at the end."""
    with tempfile.TemporaryDirectory(prefix="kraft-postgres-", dir=directory) as folder:
        if USER is not None:
            shutil.chown(folder, USER)
        server = Postgres(programs, Path(folder), settings)
        try:
            server.start()
            yield server
        finally:
            server.stop()
