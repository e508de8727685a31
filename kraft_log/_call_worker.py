"""The program that runs the handler of `kraft work --call module:function`. The command replaces itself with it.

It needs a new interpreter, because the command has Kraft's packages on its path, and the application may have packages
with the same names. This interpreter has the working directory on its path, and of Kraft only `kraft_log`.

Its argument is the descriptor of an open file with the `Orders` in JSON. A file is used so that the password appears in
no argument and no environment variable.
"""

import asyncio
import importlib
import inspect
import json
import logging
import math
import os
import signal
import sys
import threading
import traceback
from pathlib import Path
from typing import Any, Final

from kraft_log.client import Client
from kraft_log.core.call_orders import Orders
from kraft_log.core.settings import tls_context
from kraft_log.errors import KraftError, Refused

FAILED: Final = 1
NOT_FOUND: Final = 3
UNAVAILABLE: Final = 5
INTERRUPTED: Final = 130


class _Signals:
    """Handles SIGINT and SIGTERM. The first signal sets `stop`, which lets the running jobs finish.

    The second signal ends the whole process, because Python can't end the threads of the handlers.
    """

    def __init__(self, *, quiet: bool) -> None:
        self.stop = threading.Event()
        self.exit_code = 0
        self._quiet = quiet
        self._has_signal = False
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, self._on_signal)

    def _on_signal(self, number: int, _: object) -> None:
        if self._has_signal:
            os._exit(INTERRUPTED)
        self._has_signal, self.exit_code = True, INTERRUPTED if number == signal.SIGINT else 0
        self.stop.set()
        if not self._quiet:
            os.write(sys.stderr.fileno(), b"kraft: waiting for running jobs; another signal ends them\n")


def _end(message: str, exit_code: int) -> SystemExit:
    sys.stderr.write(f"kraft: {message}\n")
    return SystemExit(exit_code)


def _load(name: str) -> Any:
    """Import the handler that `module:function` names, and return it. Exits with a message if it is unusable.

    An exception that the application's module raises during the import is shown with its traceback.
    """
    module_name, _, path = name.partition(":")
    try:
        function: Any = importlib.import_module(module_name)
    except Exception as error:  # noqa: BLE001 - shown to the user
        if isinstance(error, ModuleNotFoundError) and f"{module_name}.".startswith(f"{error.name}."):
            raise _end(
                f"--call {name}: there is no module {error.name} in {Path.cwd()} or {sys.prefix}", NOT_FOUND
            ) from None
        traceback.print_exc()
        raise _end(f"--call {name}: the import of {module_name} has failed", FAILED) from None
    for attribute in path.split("."):
        if (function := getattr(function, attribute, None)) is None:
            raise _end(f"--call {name}: {module_name} has no {path}", NOT_FOUND)
    try:
        inspect.signature(function).bind("job")
    except TypeError:  # otherwise every job would fail, and end in the dead letters
        raise _end(f"--call {name}: it must be a function that takes one argument, the job", FAILED) from None
    except ValueError:  # a built-in function without a signature
        pass
    return function


def _work(orders: Orders, function: Any, stop: threading.Event) -> None:
    is_encrypted = any(server.startswith("https:") for server in orders["servers"])
    cluster: dict[str, Any] = {
        "servers": orders["servers"],
        "user": orders["user"],
        "password": orders["password"],
        "tls": tls_context(None, orders["authorities"], None) if is_encrypted else None,
        "timeout_s": orders["timeout_s"] or math.inf,
    }
    how: dict[str, Any] = {"group": orders["group"], "concurrency": orders["concurrency"], "drain": orders["drain"]}

    async def work_async() -> None:
        from kraft_log.async_client import AsyncClient  # noqa: PLC0415 - aiohttp is slow to import

        async with AsyncClient(**cluster) as kraft:
            await kraft.work(orders["topics"], function, stop=stop, **how)

    if inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(type(function).__call__):
        asyncio.run(work_async())
        return
    with Client(**cluster) as kraft:
        kraft.work(orders["topics"], function, stop=stop, **how)


def main() -> None:
    """Work on the queue until a signal arrives or a request fails for good, or with `drain` until no job is left."""
    with os.fdopen(int(sys.argv.pop()), "rb") as file:
        orders: Orders = json.load(file)
    sys.path.insert(0, str(Path.cwd()))
    function = _load(orders["function"])
    log = logging.getLogger("kraft_log")
    if not log.hasHandlers():  # else the application has chosen where its log goes
        log.addHandler(handler := logging.NullHandler() if orders["quiet"] else logging.StreamHandler())
        handler.setFormatter(logging.Formatter("kraft: %(message)s"))
    signals = _Signals(quiet=orders["quiet"])
    try:
        _work(orders, function, signals.stop)
    except KraftError as error:
        usual = FAILED if isinstance(error, Refused) else UNAVAILABLE
        raise _end(str(error), orders["exit_codes"].get(str(error.status), usual)) from None
    # `work` refuses a handler that yields, or that returns a coroutine without being declared async.
    except TypeError as error:
        raise _end(f"--call {orders['function']}: {error}", FAILED) from None
    sys.exit(signals.exit_code)


if __name__ == "__main__":
    main()
