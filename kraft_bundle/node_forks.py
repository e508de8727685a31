"""Runs nodes as children of this process, for clusters that end with it.

The import takes most of a node's start, so on Linux this process imports the modules once, and the nodes are its forks.
On macOS the system's libraries may crash in a fork, so each node is a new interpreter that runs this module.

Invariants: this process has one thread, since a fork copies no other; neither it nor its nodes sync a file, as their
data ends with them.
"""

import gc
import os
import signal
import socket
import sys
import traceback
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from kraft_bundle import put_packages_first
from kraft_bundle.node_imports import import_node, run_node

if TYPE_CHECKING:
    from cli.terminal.installation import ForkNode


def prepare() -> "ForkNode":
    """Return the function that starts a node on this system; call it before any module of a node is imported."""
    from runtime.system import IS_LINUX  # noqa: PLC0415 - only importable once the path is set
    from runtime.system.syncs import skip_all_syncs  # noqa: PLC0415 - as above

    skip_all_syncs()
    if not IS_LINUX:
        return spawn_node
    _import_all()
    return fork_node


def _import_all() -> None:
    import_node()
    gc.disable()
    import api.faults.parent_process  # noqa: PLC0415 - only importable now
    import api.http.app  # noqa: PLC0415 - as above
    import api.http.listener  # noqa: F401, PLC0415 - as above

    gc.freeze()
    gc.enable()


def fork_node(
    arguments: Sequence[str], *, channel: socket.socket, log_file: Path, not_inherited: Iterable[socket.socket]
) -> int:
    """Run a node in a fork; returns its pid.

    `channel` leads to this process, which holds the node. The fork closes the sockets that are `not_inherited`.
    """
    sys.stdout.flush()
    sys.stderr.flush()
    if pid := os.fork():
        return pid
    code = 1
    try:
        for other in not_inherited:
            other.close()
        _detach(log_file)
        code = _run(arguments, channel)
    except BaseException:  # noqa: BLE001 - the code of this process's command must not run in the fork
        traceback.print_exc()
    finally:
        sys.stderr.flush()
        os._exit(code)


def spawn_node(arguments: Sequence[str], *, channel: socket.socket, log_file: Path, **_: object) -> int:
    """Run a node in a new interpreter, which is set up as `_detach` sets up a fork; returns its pid."""
    channel.set_inheritable(True)
    command = [sys.executable, "-P", "-m", __name__, str(channel.fileno()), *arguments]
    files = [
        (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
        (os.POSIX_SPAWN_OPEN, 1, str(log_file), os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644),
        (os.POSIX_SPAWN_DUP2, 1, 2),
    ]
    return os.posix_spawn(sys.executable, command, os.environ, file_actions=files, setpgroup=0)


def _run_spawned(descriptor: str, *arguments: str) -> int:
    put_packages_first()
    prepare()
    _import_all()
    channel = socket.socket(fileno=int(descriptor))
    channel.set_inheritable(False)
    return _run(arguments, channel)


def _run(arguments: Sequence[str], channel: socket.socket) -> int:
    from api.faults.parent_process import ParentProcess  # noqa: PLC0415 - imported long ago, by `_import_all`

    return run_node(arguments, ParentProcess(channel))


def _detach(log_file: Path) -> None:
    """Leave the terminal's foreground, write to the log file, and take signals as a new process does.

    The node stays in its parent's session: so the kernel continues a paused node when the parent is killed, and the
    node can end (POSIX, orphaned process groups).
    """
    os.setpgid(0, 0)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_DFL)
    null = os.open(os.devnull, os.O_RDONLY)
    log = os.open(log_file, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
    for descriptor, standard in ((null, 0), (log, 1), (log, 2)):
        os.dup2(descriptor, standard)
    os.close(null)
    os.close(log)
    sys.stdout = sys.stderr = open(2, "w", buffering=1, encoding="utf-8", errors="backslashreplace", closefd=False)  # noqa: SIM115 - of the whole process


if __name__ == "__main__":
    os._exit(_run_spawned(*sys.argv[1:]))  # as a fork ends, and for the reason in `launcher.run_and_exit`
