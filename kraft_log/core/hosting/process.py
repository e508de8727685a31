"""Starts a process for the command: imports the application, and sets up the signals and the log."""

import contextlib
import importlib
import logging
import os
import signal
import socket
import sys
import threading
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import msgspec

from kraft_log.core.hosting.messages import HostOptions, Unusable, frame_of
from kraft_log.core.logs import enable_log, jobs_log, log
from kraft_log.core.queues.delivery_log import JsonFormatter

STOP_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)


def host_command(program: str, name: str, descriptor: int, options: HostOptions) -> list[str]:
    """Return the command that starts the file `program` for `module:name`, with the descriptor of its socket."""
    return [sys.executable, "-P", program, name, str(descriptor), msgspec.json.encode(options).decode()]


def run_host(serve: Callable[[Any, socket.socket, HostOptions], None]) -> None:
    """Import the object that the arguments of `host_command` name, and pass it to `serve`, or report the failure."""
    name = sys.argv[1]
    descriptor = int(sys.argv[2])
    options = msgspec.json.decode(sys.argv[3], type=HostOptions)
    del sys.argv[1:]
    os.set_inheritable(descriptor, False)  # noqa: FBT003 - the function takes no keyword
    sys.path.insert(0, str(Path.cwd()))
    found = _load(name)
    # The socket gets its object only now, because the application may have replaced that class, as gevent does.
    with socket.socket(fileno=descriptor) as link:
        link.settimeout(None)
        if isinstance(found, Unusable):
            link.sendall(frame_of(found))
        else:
            serve(found, link, options)


def stop_signals() -> list[signal.Signals]:
    """Return the signals that stop this process. SIGHUP is left out if it is ignored, as under `nohup`, or handled."""
    return [number for number in STOP_SIGNALS if number != signal.SIGHUP or signal.getsignal(number) == signal.SIG_DFL]


def handle_signals(on_signal: Callable[[], object]) -> None:
    """Call `on_signal` at each of the `stop_signals`, but only in this process.

    A child that a job forks gets the former handlers back. Otherwise it would survive SIGTERM, and a
    `multiprocessing.Pool` would wait for it for ever. The signals are blocked during the fork, because a signal that
    reached the child before its handlers are back would be lost.
    """
    masks = threading.local()

    def handler(*_: object) -> None:
        with contextlib.suppress(RuntimeError):  # no thread can be started, as when the process is ending
            on_signal()

    def before_fork() -> None:
        masks.former = signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)

    def after_fork() -> None:
        signal.pthread_sigmask(signal.SIG_SETMASK, masks.former)

    def after_fork_in_child() -> None:
        for number, former in formers.items():
            if signal.getsignal(number) is handler:  # else this is a grandchild, and its parent has set a handler
                signal.signal(number, former or signal.SIG_DFL)
        after_fork()

    formers = {number: signal.signal(number, handler) for number in stop_signals()}
    for number in formers:
        # A job in the main thread may be in a library that does not repeat an interrupted system call.
        signal.siginterrupt(number, False)  # noqa: FBT003 - the function takes no keyword
    os.register_at_fork(before=before_fork, after_in_parent=after_fork, after_in_child=after_fork_in_child)


def _load(name: str) -> Any:
    """Import the object that `module:name` names. Return it, or else an `Unusable`."""
    module_name, _, path = name.partition(":")
    try:
        found: Any = importlib.import_module(module_name)  # noqa: TID251 - the user's module
    except (Exception, SystemExit) as error:  # noqa: BLE001 - shown to the user
        if isinstance(error, ModuleNotFoundError) and f"{module_name}.".startswith(f"{error.name}."):
            return Unusable(f"there is no module {error.name} in {Path.cwd()} or {sys.prefix}", is_missing=True)
        shown = traceback.format_exc().encode(errors="backslashreplace").decode()
        return Unusable(f"the import of {module_name} has failed", traceback=shown)
    for attribute in path.split("."):
        if (found := getattr(found, attribute, None)) is None:
            return Unusable(f"{module_name} has no {path}", is_missing=True)
    return found


def set_up_log(options: HostOptions, *, as_json: bool) -> bool:
    """Print the worker's log to standard error, unless the application has chosen where it goes.

    Return whether the command is to print a line for each delivery.
    """
    enable_log()
    if log.hasHandlers():
        return False
    log.addHandler(handler := logging.NullHandler() if options.is_quiet else logging.StreamHandler())
    handler.setFormatter(JsonFormatter() if as_json else logging.Formatter("kraft: %(message)s"))
    if options.service is not None and not log.level:  # it logs no line for each record, but where a topic begins
        log.setLevel(logging.INFO)
    if jobs_log.handlers:
        handler.addFilter(lambda record: record.name != jobs_log.name)
    shows_deliveries = options.runs_tasks and not (options.is_quiet or jobs_log.handlers or jobs_log.level or log.level)
    if shows_deliveries and as_json:
        jobs_log.setLevel(logging.INFO)
    return shows_deliveries and not as_json
