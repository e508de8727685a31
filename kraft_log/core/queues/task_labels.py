"""Finds the name and the id of the task that a job calls, for logs and traces. It never parses the arguments."""

from typing import Final

import msgspec

from kraft_log.records import Job

FIELD_LENGTH_MAX: Final = 200


class _TaskName(msgspec.Struct):
    task: str | None = None
    id: str | None = None


_decode_name: Final = msgspec.json.Decoder(_TaskName).decode


def task_and_id(job: Job) -> tuple[str | None, str | None]:
    """Return the task's name and the call's id, or None twice for a job that is no call of a task."""
    try:
        named = _decode_name(job.value or b"")
    except (msgspec.DecodeError, ValueError, RecursionError):
        return None, None
    return (named.task[:FIELD_LENGTH_MAX], named.id and named.id[:FIELD_LENGTH_MAX]) if named.task else (None, None)
