"""Set-up of the node's log: structlog events, as JSON lines or, on a terminal, as text.

Records of the standard library's `logging` (aiohttp, asyncio) become the same events. Every event carries `node_id`;
events about a partition carry `topic` and `partition`. Events that a full disk does not take are lost (S19).
"""

import logging
from typing import TYPE_CHECKING, Any, Final, TextIO, cast

import structlog

from logstore.storage import OUT_OF_SPACE

if TYPE_CHECKING:
    from structlog.typing import EventDict, FilteringBoundLogger, Processor

LEVELS: Final = {"debug": 10, "info": 20, "warning": 30, "error": 40}


def configure(*, node_id: int, level: str, log_format: str, stream: TextIO) -> None:
    """Write all events to `stream`. `log_format`: `json`, `console`, or `auto` (console on a terminal)."""
    as_text = log_format == "console" or (log_format == "auto" and stream.isatty())
    renderer: Processor = (
        structlog.dev.ConsoleRenderer(colors=stream.isatty(), exception_formatter=structlog.dev.plain_traceback)
        if as_text  # other formatters show local variables, such as passwords
        else structlog.processors.JSONRenderer()
    )

    def name_the_node(_: Any, __: str, event: "EventDict") -> "EventDict":
        return {"node_id": node_id, **event}

    processors: list[Processor] = [
        name_the_node,
        structlog.processors.add_log_level,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
        *([] if as_text else [structlog.processors.format_exc_info]),
        renderer,
    ]
    structlog.configure(
        processors=processors,
        wrapper_class=structlog.make_filtering_bound_logger(LEVELS[level]),
        logger_factory=structlog.WriteLoggerFactory(cast("TextIO", _Lines(stream))),
        cache_logger_on_first_use=True,
    )
    root = logging.getLogger()
    root.handlers[:] = [_ToEvents(structlog.get_logger())]
    root.setLevel(max(logging.WARNING, LEVELS[level]))


def logger(**context: Any) -> "FilteringBoundLogger":
    """Return a logger that adds the fields of `context` to each of its events."""
    bound: FilteringBoundLogger = structlog.get_logger(**context)
    return bound


class _Lines:
    """The stream that structlog writes to. It drops lines on a full disk, so that logging does not fail any work."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream

    def write(self, line: str) -> None:
        try:
            self._stream.write(line)
            self._stream.flush()
        except OSError as error:
            if error.errno not in OUT_OF_SPACE:
                raise

    def flush(self) -> None:
        """Do nothing, because `write` has already flushed."""


class _ToEvents(logging.Handler):
    """Turns log records of libraries into events."""

    def __init__(self, events: "FilteringBoundLogger") -> None:
        super().__init__()
        self._events = events

    def emit(self, record: logging.LogRecord) -> None:
        exc_info = record.exc_info if record.exc_info and record.exc_info[0] else None
        self._events.log(max(record.levelno, logging.DEBUG), record.getMessage(), logger=record.name, exc_info=exc_info)
