"""`kafka-server-start`, `kafka-server-stop` and `zookeeper-server-start` as shims.

`kafka-server-start` writes a pid file with the process's start time into the user's state folder. The file's name
has the node's id. Invariant: `kafka-server-stop` signals only processes that match such a file.
"""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import click

from broker.configuration.config import load_config
from broker.configuration.config_values import ConfigError
from cli.kafka_tools.options import shim
from cli.local.node_process import killed_on_error
from cli.terminal.failure import ExitCode, Failure
from runtime.system.processes import process_identity

STOP_S: Final = 40.0
"""How long `kafka-server-stop` waits. This is longer than a node takes to transfer its leaderships and to sync."""
READY_S: Final = 30.0
POLL_INTERVAL_S: Final = 0.02
_READY: Final = b'"event": "ready"'
"""The text in a node's log that shows that the node is ready. The log is JSON unless it goes to a terminal."""


@shim()
@click.argument("config_file", metavar="FILE", type=click.Path(dir_okay=False))
@click.option("-daemon", "--daemon", "is_daemon", is_flag=True, help="Run in the background, and log to a file.")
@click.option(
    *("--override", "settings"),
    metavar="KEY=VALUE",
    multiple=True,
    help="Use this setting instead of its value in FILE. May be repeated.",
)
def kafka_server_start(*, config_file: str, settings: tuple[str, ...], is_daemon: bool) -> list[str] | None:
    """Run one node with a server.properties, in the foreground: kraft node -c FILE.

    It formats an empty data directory (log.dirs), as Kafka with ZooKeeper did.
    """
    path = Path(config_file).absolute()
    if not path.exists():
        raise Failure(
            f"{config_file}: no such configuration file; `kraft up` starts a node without one", ExitCode.NOT_FOUND
        )
    overrides = [argument for setting in settings for argument in ("--set", setting)]
    node_id = _configured_node_id(path, settings)
    if is_daemon:
        _start_detached(path, overrides, node_id)
        return None
    _write_pid_file(os.getpid(), node_id)  # the node replaces this process
    return _node_arguments(path, overrides)


@shim()
@click.option("--node-id", type=click.IntRange(min=0), metavar="N", help="Stop only the node with this id.")
def kafka_server_stop(*, node_id: int | None) -> None:
    """Stop the nodes that kafka-server-start started, and wait for their end. For nodes of kraft up: kraft down."""
    signalled = []
    pattern = "*.pid" if node_id is None else f"*.node-{node_id}.pid"
    for pid_file in sorted(_pid_folder().glob(pattern)):
        if (pid := _read_pid(pid_file)) is None:
            pid_file.unlink(missing_ok=True)
            continue
        os.kill(pid, signal.SIGTERM)
        signalled.append(pid_file)
    if not signalled:
        which = "none" if node_id is None else f"no node {node_id}"
        raise Failure(f"no server to stop: {which} that kafka-server-start started is running")
    deadline = time.monotonic() + STOP_S
    while any(_read_pid(pid_file) is not None for pid_file in signalled):
        if time.monotonic() > deadline:
            raise Failure("the server did not stop in time", ExitCode.UNAVAILABLE)
        time.sleep(POLL_INTERVAL_S)
    for pid_file in signalled:
        pid_file.unlink(missing_ok=True)


@shim(context_settings={"ignore_unknown_options": True})
@click.argument("ignored", metavar="[FILE]", nargs=-1, type=click.UNPROCESSED)
def zookeeper_server_start(*, ignored: Sequence[str]) -> None:  # noqa: ARG001 - accepted and ignored
    """Do nothing, since no ZooKeeper is needed."""
    click.echo("kraft: ZooKeeper is not needed; nothing was done.", err=True)


def _configured_node_id(config_file: Path, settings: Sequence[str]) -> int | None:
    if not config_file.is_file():
        return None  # a pipe can be read only once, and the node would get an empty configuration
    try:
        return load_config(config_file, os.environ, settings)[0].node_id
    except ConfigError:
        return None  # the node reports the error


def _node_arguments(config_file: Path, overrides: Sequence[str]) -> list[str]:
    return ["node", "-c", str(config_file), "--format", *overrides]


def _start_detached(config_file: Path, overrides: Sequence[str], node_id: int | None) -> None:
    """Start a node in the background and wait until it is ready; raises Failure with the reason if it ends."""
    folder = _pid_folder()
    folder.mkdir(parents=True, exist_ok=True)
    log_file = folder / f"{config_file.stem}.out"
    with log_file.open("ab") as log:
        log_start = log_file.stat().st_size
        process = subprocess.Popen(  # noqa: S603 - our own command, no shell
            [sys.executable, "-P", "-m", "kraft_bundle", *_node_arguments(config_file, overrides)],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    with killed_on_error(process):
        _write_pid_file(process.pid, node_id)
    deadline = time.monotonic() + READY_S
    while _READY not in (output := log_file.read_bytes()[log_start:]):
        if process.poll() is not None:
            last = output.decode(errors="replace").strip().rpartition("\n")[2]
            raise Failure(f"the server ended at once: {last or 'no message'}")
        if time.monotonic() > deadline:
            break  # it is slow, or its log.level hides the event
        time.sleep(POLL_INTERVAL_S)
    click.echo(f"kraft: started, pid {process.pid}; its log is {log_file}", err=True)


def _write_pid_file(pid: int, node_id: int | None) -> None:
    """Write the process's pid file.

    It includes the start time, so that a later process with that pid is not stopped.
    """
    identity = process_identity(pid)
    folder = _pid_folder()
    folder.mkdir(parents=True, exist_ok=True)
    pid_file = folder / f"{pid}.node-{node_id}.pid"
    pid_file.write_text(f"{pid} {identity.started if identity else ''}\n", encoding="ascii")


def _read_pid(pid_file: Path) -> int | None:
    """Return the pid in the file if that same process still runs, and otherwise None."""
    try:
        pid_text, _, started = pid_file.read_text(encoding="ascii").strip().partition(" ")
        identity = process_identity(int(pid_text))
    except (OSError, ValueError):
        return None
    return int(pid_text) if identity is not None and identity.started == started else None


def _pid_folder() -> Path:
    state = os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state"
    return Path(state, "kraft", "servers")
