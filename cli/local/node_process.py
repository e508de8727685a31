"""Starts, finds and stops the processes of nodes.

Invariant: only a node's own process gets signals. A pid belongs to the node only if its start time equals the one in
the pid file and its command line names the node's configuration file.
"""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from cli.local.data_directory import LocalNode

POLL_INTERVAL_S: Final = 0.01


class ProcessIdentity(NamedTuple):
    """The start time and command line of a process, which distinguish it from a later process with the same pid."""

    started: str
    arguments: tuple[str, ...]
    """The command line of the process. It is empty while the process is ending."""

    def names(self, file: Path) -> bool:
        """Return whether one of the process's arguments is a path to `file`, however that path is spelled."""
        if str(file) in " ".join(self.arguments):  # ps splits a path with blanks
            return True
        wanted = file.resolve()
        return any(Path(text).name == file.name and Path(text).resolve() == wanted for text in self.arguments)


def node_command(arguments: Sequence[str]) -> list[str]:
    """Return the command line that runs one node in the foreground.

    Python's `-P` keeps the working directory off the node's import path.
    """
    return [sys.executable, "-P", "-m", "kraft_bundle.server", *arguments]


def start(node: LocalNode, settings: Sequence[str], environment: Mapping[str, str]) -> subprocess.Popen[bytes]:
    """Start a node in its own session, so that it outlives this command. Its output goes to its log file.

    If this function raises OSError, it leaves no process behind.
    """
    overrides = [text for setting in settings for text in ("--set", setting)]
    # NOTIFY_SOCKET belongs to the systemd service that runs this command, if there is one. A node in the background is
    # not that service, so it must not send notifications there.
    environment = {name: value for name, value in environment.items() if name != "NOTIFY_SOCKET"}
    with node.log_file.open("ab") as log:
        process = subprocess.Popen(  # noqa: S603 - our own command, no shell
            node_command(["-c", str(node.config_file), *overrides]),
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            cwd=node.directory,
            env=environment,
            start_new_session=True,
        )
    with killed_on_error(process):
        write_pid(node, process.pid)
    return process


@contextmanager
def killed_on_error(process: subprocess.Popen[bytes]) -> Iterator[None]:
    """Kill the process if the block fails.

    The block writes the process's pid file, without which no command could find the process.
    """
    try:
        yield
    except BaseException:
        process.kill()
        process.wait()
        raise


def write_pid(node: LocalNode, pid: int) -> None:
    """Write the pid and start time of the node's process to its pid file."""
    identity = process_identity(pid)
    node.pid_file.write_text(f"{pid} {identity.started if identity else ''}\n", encoding="ascii")


def running_pid(node: LocalNode) -> int | None:
    """The pid of the node's process, or None if it does not run."""
    try:
        pid_text, _, started = node.pid_file.read_text(encoding="ascii").strip().partition(" ")
        pid = int(pid_text)
    except (OSError, ValueError):
        return None
    identity = process_identity(pid)
    if identity is None or identity.started != started:
        return None
    return pid if not identity.arguments or identity.names(node.config_file) else None


def process_identity(pid: int) -> ProcessIdentity | None:
    """The start time and command line of a process, or None if it has ended."""
    folder = Path("/proc", str(pid))
    if not Path("/proc/self/stat").exists():
        return _identity_from_ps(pid)
    try:
        # after the command's name, which may hold blanks and brackets: state is field 3, start time field 22
        fields = (folder / "stat").read_text(encoding="utf-8", errors="replace").rpartition(")")[2].split()
        arguments = (folder / "cmdline").read_bytes().decode(errors="surrogateescape").split("\0")
    except (OSError, ValueError):
        return None
    return None if _has_ended(folder, fields[0]) else ProcessIdentity(fields[19], tuple(filter(None, arguments)))


def _has_ended(folder: Path, state: str) -> bool:
    """Return whether the process has ended with all its threads. While a thread runs, its sockets may still be open."""
    if state == "X":
        return True
    try:
        return state == "Z" and len(list((folder / "task").iterdir())) <= 1
    except OSError:
        return True


def _identity_from_ps(pid: int) -> ProcessIdentity | None:
    """Return a process's identity according to `ps`, for systems without /proc. Return None if it has ended."""
    command = ["ps", "-ww", "-o", "lstart=,command=", "-p", str(pid)]
    answer = subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()  # noqa: S603 - as above
    words = answer.split()
    return ProcessIdentity("_".join(words[:5]), tuple(words[5:])) if len(words) > 5 else None


def send_signal(node: LocalNode, number: signal.Signals) -> bool:
    """Send a signal to the node; returns whether it was running."""
    if (pid := running_pid(node)) is None:
        return False
    try:
        os.kill(pid, number)
    except ProcessLookupError:
        return False
    return True


def stop(nodes: Sequence[LocalNode], *, timeout_s: float) -> tuple[list[LocalNode], list[LocalNode]]:
    """Stop the nodes with SIGTERM, and send SIGKILL to those that still run after the timeout.

    Return the nodes that stopped in time, and the nodes that were killed.
    """
    signalled = [node for node in nodes if send_signal(node, signal.SIGTERM)]
    left = _wait_until_gone(signalled, timeout_s)
    for node in left:
        send_signal(node, signal.SIGKILL)
    _wait_until_gone(left, timeout_s)
    for node in signalled:
        if running_pid(node) is None:
            node.pid_file.unlink(missing_ok=True)
    return [node for node in signalled if node not in left], left


def _wait_until_gone(nodes: Sequence[LocalNode], timeout_s: float) -> list[LocalNode]:
    """Wait for the nodes to end; returns those that still run after the timeout."""
    deadline = time.monotonic() + timeout_s
    left = [node for node in nodes if running_pid(node) is not None]
    while left and time.monotonic() < deadline:
        time.sleep(POLL_INTERVAL_S)
        left = [node for node in left if running_pid(node) is not None]
    return left
