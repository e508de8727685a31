"""Finds the name of the task that a record calls, for lists and filters. It never decodes the arguments of Celery.

The value of a task's record is a JSON object with the name in its field `task`. Kraft's own tasks begin with that
field, and the transport for Celery copies the name there from the message's headers. So the beginning of a value is
enough, which is all that lists of jobs and dead letters have. `taskName` of the console follows the same rule.
"""

import contextlib
import re
from typing import Final

import msgspec


class _Named(msgspec.Struct):
    task: str | None = None


_FIRST_FIELD: Final = re.compile(rb'\{\s*"task"\s*:\s*"(?:[^"\\]|\\.)*+"')
_decode: Final = msgspec.json.Decoder(_Named).decode


def task_name_of(value: bytes | None) -> str | None:
    """Return the task's name from a record's value or its beginning, or None. The name is a user's text."""
    first_field = _FIRST_FIELD.match(value or b"")
    with contextlib.suppress(msgspec.DecodeError, ValueError, RecursionError):
        return _decode(first_field[0] + b"}" if first_field else value or b"").task or None
    return None
