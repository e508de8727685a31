"""The program that imports an outbox or an inbox. It runs that service for `kraft work`, or calls one of its methods.

The command runs this file as a script in a new interpreter, because the application may have packages with the same
names as Kraft's. So the file imports only `kraft_log` and msgspec.
"""

# ruff: noqa: SLF001 - these private parts of an outbox and an inbox exist for this program

import _thread
import contextlib
import os
import re
import socket
import sys
import threading
import time
from typing import Any, Final

import msgspec

from kraft_log.core import vitals
from kraft_log.core.hosting.messages import (
    HostOptions,
    Message,
    Pulse,
    Ready,
    ServiceCall,
    ServiceResult,
    Signalled,
    Unusable,
    Vitals,
    frame_of,
    read_messages,
)
from kraft_log.core.hosting.process import handle_signals, run_host, set_up_log
from kraft_log.core.queues.delivery_log import application_prints_json
from kraft_log.core.queues.job_scope import flush_reports

PULSE_S: Final = 0.5
_MISSING_TABLE: Final = re.compile(r'no such table: \S*kraft_|relation "\S*kraft_\w+" does not exist')


class _Host:
    def __init__(self, service: Any, link: socket.socket, options: HostOptions) -> None:
        self._service = service
        self._link = link
        self._options = options
        self._sending = threading.Lock()
        self._stop = threading.Event()

    def serve(self) -> None:
        class_name = f"{self._options.service}".title()
        module_name = f"kraft_log.{self._options.service}"
        if not issubclass(type(self._service), getattr(sys.modules.get(module_name), class_name, ())):
            self._send(Unusable(f"it must be a {module_name}.{class_name}"))
        elif self._options.takes_call:
            self._answer_call()
        else:
            self._run_until_closed()

    def _answer_call(self) -> None:
        call = next((messages[0] for messages in read_messages(self._link) if messages), None)
        if not isinstance(call, ServiceCall):  # the command has ended
            return
        method = getattr(self._service, call.method)
        try:
            result = self._service._call_as_main(lambda: method(*call.arguments, **call.keywords))
        except Exception as error:  # noqa: BLE001 - shown to the user
            self._send(_failure_of(error))
        else:
            self._send(ServiceResult(msgspec.msgpack.encode(result)))

    def _run_until_closed(self) -> None:
        options = self._options
        if options.reports_vitals:
            vitals.listeners.append(lambda report: self._send(Vitals(report)))
        threading.Thread(target=self._await_close, daemon=True).start()
        ready = Ready(options.prints_json or application_prints_json(), None, [])
        set_up_log(options, as_json=ready.prints_json)
        try:
            if options.service == "inbox":
                self._service._check_handlers()
                threading.Thread(target=self._send_pulses, daemon=True).start()
            if options.drains_service:
                self._run(drain=True)
        except Exception as error:  # noqa: BLE001 - shown to the user
            self._send(_failure_of(error))
            return
        if options.drains_service:
            self._send(ready)
            self._stop.wait()
            return
        # The handler may have interrupted `_send`, so another thread sends. `threading` would wait for that thread.
        handle_signals(lambda: _thread.start_new_thread(self._send, (Signalled(),)))
        self._send(ready)
        self._run(drain=False)

    def _run(self, *, drain: bool) -> None:
        if self._options.service == "outbox":
            self._service._relay_as_main(self._stop, drain=drain)
        else:
            self._service._run_as_main(self._stop, drain=drain, on_stuck=self._end_stuck_process)

    def _await_close(self) -> None:
        for _ in read_messages(self._link):
            pass
        self._stop.set()

    def _send_pulses(self) -> None:
        while True:
            self._send(Pulse(self._service._plan.time_limit_s))
            time.sleep(PULSE_S)

    def _end_stuck_process(self) -> None:
        """End this process at once, because a clean exit could wait for the handler that hangs."""
        flush_reports()
        self._send(Unusable("a handler is still running after its time limit"))
        with contextlib.suppress(OSError):
            sys.stdout.flush()
        os._exit(1)

    def _send(self, message: Message) -> None:
        with (
            self._sending,
            contextlib.suppress(OSError),
        ):  # the command has closed the socket, so this process is ending
            self._link.sendall(frame_of(message))


def _failure_of(error: Exception) -> Unusable:
    text = f"{type(error).__name__}: {error}".partition("\n")[0]
    advice = ". Create or upgrade the tables with create_tables(), or with Django's migrate."
    return Unusable(text + advice if _MISSING_TABLE.search(text) else text)


if __name__ == "__main__":
    run_host(lambda service, link, options: _Host(service, link, options).serve())
