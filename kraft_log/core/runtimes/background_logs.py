"""Keeps the application's log handlers out of the blocking client's background threads, for which callers wait.

A handler may use the client. In a background thread it would then wait for that same thread. And a caller that sends
from a handler holds the handler's lock, which a background thread needs for each line that it logs. So such a thread
leaves its lines to a helper, and waits for the helper only briefly.
"""

import logging
import threading
from typing import Final

HANDLER_WAIT_S: Final = 0.2
HELPERS_MAX: Final = 8
"""While this many helpers wait for a handler, further lines of background threads are dropped."""
_HELPER_NAME: Final = "kraft-log"
_log: Final = logging.getLogger("kraft_log")


class _Role(threading.local):
    is_background = False
    is_reporting = False
    """Whether the thread is a helper that handles a line about a request."""


_role: Final = _Role()


def enter_background() -> None:
    """Mark the calling thread as a background thread, until it calls `leave_background`."""
    _role.is_background = True


def leave_background() -> None:
    _role.is_background = False


def check_not_reporting() -> None:
    """Raise RuntimeError in a handler of a line about a request, whose own request would cause the next such line."""
    if _role.is_reporting:
        raise RuntimeError(
            "a log handler can't use the client for a line about the client's own requests: "
            "let the handler skip the logger kraft_log"
        )


def _handle(record: logging.LogRecord) -> None:
    _role.is_reporting = record.module == "requester"
    _log.handle(record)


def _is_handled_here(record: logging.LogRecord) -> bool:
    if not _role.is_background:
        return True
    if sum(thread.name == _HELPER_NAME for thread in threading.enumerate()) >= HELPERS_MAX:
        return False
    helper = threading.Thread(target=_handle, args=(record,), name=_HELPER_NAME, daemon=True)
    try:
        helper.start()
    except RuntimeError:  # the process may have no more threads
        return True
    helper.join(HANDLER_WAIT_S)
    return False


_log.addFilter(_is_handled_here)
