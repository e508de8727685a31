"""Starts, finds and stops the processes of nodes.

Invariant: only a node's own process gets signals. A pid belongs to the node only if its start time equals the one in
the pid file and its command line names the node's configuration file. After a rename of the folder, it counts instead
that the process runs in the node's folder with a configuration file of that name.
"""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Final

from cli.local.data_directory import LocalNode
from runtime.system.processes import process_identity, works_in

POLL_INTERVAL_S: Final = 0.01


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
    sharing = ["--local-nodes", str(node.count_local_nodes())]
    # NOTIFY_SOCKET belongs to the systemd service that runs this command, if there is one. A node in the background is
    # not that service, so it must not send notifications there.
    environment = {name: value for name, value in environment.items() if name != "NOTIFY_SOCKET"}
    with node.log_file.open("ab") as log:
        process = subprocess.Popen(  # noqa: S603 - our own command, no shell
            node_command(["-c", str(node.config_file), "--ends-with", str(node.directory), *sharing, *overrides]),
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
    if not identity.arguments or identity.names(node.config_file):
        return pid
    has_config = any(text.endswith(f"/{node.config_file.name}") for text in identity.arguments)
    return pid if has_config and works_in(pid, node.directory) else None


def has_moved(node: LocalNode) -> bool:
    """Return whether the node runs, but was started when its folder had another path."""
    identity = None if (pid := running_pid(node)) is None else process_identity(pid)
    return identity is not None and not identity.names(node.config_file)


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
