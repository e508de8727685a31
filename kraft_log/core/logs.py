"""The loggers of workers, relays and inboxes, whose lines may quote a record."""

import logging
from typing import Final

log: Final = logging.getLogger("kraft_log")
jobs_log: Final = logging.getLogger("kraft_log.jobs")
"""The logger of `queues/delivery_log.py`."""


def enable_log() -> None:
    """Enable the worker's logger again, because by default `dictConfig` disables each logger that it does not name.

    An application that wants less of this log names the logger, and gives it a level.
    """
    log.disabled = jobs_log.disabled = False


def escaped(text: str) -> str:
    r"""Return text that may come from a record, with escapes such as `\x1b` for its unprintable characters."""
    return "".join(
        character if character.isprintable() else character.encode("unicode_escape").decode() for character in text
    )


def escape_traceback(entry: logging.LogRecord) -> bool:
    """Escape the traceback of a log entry for all handlers, because an exception often quotes the job's record.

    This is a filter for a logger. Formatters print `exc_text` if it is set, so other tracebacks keep their format.
    """
    if entry.exc_info:
        lines = logging.Formatter().formatException(entry.exc_info).expandtabs().split("\n")
        if not all(map(str.isprintable, lines)):
            entry.exc_text = "\n".join(map(escaped, lines))
    return True


log.addFilter(escape_traceback)
