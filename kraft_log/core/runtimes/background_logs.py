"""Keeps the application's log handlers out of the blocking client's background threads, for which callers wait.

A handler may use the client. In a background thread it would then wait for that same thread. And a caller that sends
from a handler holds the handler's lock, which a background thread needs for each line that it logs. So such a thread
leaves its lines to a helper, and waits for the helper only briefly.
"""

import logging
import threading
from typing import Final

HANDLER_WAIT_S: Final = 0.2
_log: Final = logging.getLogger("kraft_log")
_background_threads: Final = set[int]()
_request_reporters: Final = set[int]()
"""The helpers that are handling a line about a request."""


def enter_background() -> None:
    """Mark the calling thread as a background thread, until it calls `leave_background`."""
    _background_threads.add(threading.get_ident())


def leave_background() -> None:
    _background_threads.discard(threading.get_ident())


def check_not_reporting() -> None:
    """Raise RuntimeError in a handler of a line about a request, whose own request would cause the next such line."""
    if _request_reporters and threading.get_ident() in _request_reporters:
        raise RuntimeError(
            "a log handler can't use the client for a line about the client's own requests: "
            "let the handler skip the logger kraft_log"
        )


def _handle(record: logging.LogRecord) -> None:
    if record.module == "requester":
        _request_reporters.add(threading.get_ident())
    try:
        _log.handle(record)
    finally:
        _request_reporters.discard(threading.get_ident())


def _is_handled_here(record: logging.LogRecord) -> bool:
    if threading.get_ident() not in _background_threads:
        return True
    helper = threading.Thread(target=_handle, args=(record,), name="kraft-log", daemon=True)
    try:
        helper.start()
    except RuntimeError:  # the process may have no more threads
        return True
    helper.join(HANDLER_WAIT_S)
    return False


_log.addFilter(_is_handled_here)
