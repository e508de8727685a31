"""Converts what an application sends to the records of a request, and refuses or warns about the usual mistakes.

Any value that is neither bytes nor text is written as JSON. So a mistake would not fail by itself, but would store
something that the application did not mean.
"""

from __future__ import annotations

import sys
import warnings
from typing import Final

from kraft_log.core.producing.pending_writes import Row
from kraft_log.records import Message, Record, ScheduledMessage, to_bytes, to_document, to_headers

MAY_WRAP_VALUES: Final = (Message, Record, ScheduledMessage, list, tuple)
"""The types that `to_row` must look into. An object of any other type is a record's value as it is."""


def to_row(message: Message, *, schema: bool | str) -> tuple[Row, int | None]:
    """Return the record that a request carries for a message, and the partition if the message names one.

    If the message's value is itself a `Message` or a `Record`, that one is written, and each field that the outer
    message sets replaces its own. Raises TypeError or ValueError for an invalid message.
    """
    value = message.value
    if not isinstance(value, MAY_WRAP_VALUES):
        row = Row(to_document(value) if schema else to_bytes(value))
        partition = None
    elif isinstance(value, Message):
        row, partition = to_row(value, schema=schema)
    elif isinstance(value, Record):
        # The record's partition is not kept, because it belongs to the topic from which the record was read.
        row = Row(value.value, value.key, value.all_headers, _known_time(value.timestamp))
        partition = None
    elif isinstance(value, ScheduledMessage) or (value and isinstance(value[0], ScheduledMessage)):
        raise TypeError("a ScheduledMessage would lose its time here: pass it to schedule_many, in a list")
    elif value and isinstance(value[0], Message | Record):
        raise TypeError(f"a {type(value).__name__} of messages would be written as one record: pass it to send_many")
    else:
        row = Row(to_bytes(value))
        partition = None
    if message.key is not None:
        row.key = message.key if type(message.key) is bytes else _to_key(message.key)
    if message.headers is not None:
        row.headers = to_headers(message.headers)
    if message.timestamp is not None:
        row.timestamp = _check_number("timestamp", message.timestamp)
    return row, partition if message.partition is None else _check_number("partition", message.partition)


def check_topic(name: object) -> str:
    """Return the name of a topic, or raise TypeError if it is not text. A node checks the name's characters."""
    if not isinstance(name, str):
        raise TypeError(f"the first argument is the name of the topic, so it must be a str, not {type(name).__name__}")
    return name


def _known_time(timestamp: int) -> int | None:
    """Return None for the timestamp -1, with which a Kafka producer says that a record has no time."""
    return timestamp if timestamp >= 0 else None


def _check_number(name: str, number: object) -> int:
    if type(number) is not int or not 0 <= number < 2**63:
        raise ValueError(f"{name} must be a whole number from 0, not {number!r}")
    return number


def _to_key(key: object) -> bytes | None:
    """Return a key's bytes, with a warning if JSON has put quotes around it, as it does for a UUID or a date.

    The quotes must stay, because the keys that are already stored have them, and would otherwise change partitions.
    """
    content = to_bytes(key)
    if not isinstance(key, str | bytes | bytearray | memoryview) and content and content.startswith(b'"'):
        warnings.warn(
            f"a key of the type {type(key).__name__} is written as JSON, with quotes, so it is not the same key as its "
            "text and goes to another partition. Write key=str(key) for a new topic. For a topic that already has such "
            "keys, write key=msgspec.json.encode(key), which keeps their partitions.",
            stacklevel=application_level(),
        )
    return content


def application_level() -> int:
    """Return the `stacklevel` at which a warning of the calling function names the application's own line."""
    frame = sys._getframe(1)  # noqa: SLF001 - inspect does the same, and is slow to import
    level = 1
    while frame.f_back is not None and frame.f_globals.get("__name__", "").startswith("kraft_log."):
        frame = frame.f_back
        level = level + 1
    return level
