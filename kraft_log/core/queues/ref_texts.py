"""The text of a job's reference, which clients make and nodes read. Programs store it, so its forms must never change.

| form | names |
|---|---|
| `TOPIC:PARTITION:OFFSET:DIGEST` | the record at that offset, if its value has this digest |
| `TOPIC:due:DUE_MS:SCHEDULE_ID` | the pending schedule with that id and time, or else the record that it has written |
| `TOPIC:due:DUE_MS:SCHEDULE_ID:DIGEST` | the same, if its value has this digest |
| `TOPIC:unknown:DIGEST` | a job whose offset the producer has not learned |
| `TOPIC:outbox:...` | a row of an outbox, which only that outbox can resolve |

The value of a task's record has a random part. So the digest tells it from any later record at the same offset, and
from a later job with the same deduplication id and time.
"""

import re
from hashlib import blake2b
from typing import Final, NamedTuple

DIGEST_BYTES: Final = 8
SHOWN_MAX: Final = 100
SCHEDULE_ID: Final = re.compile("[0-9a-f]{32}")
"""The form of a random id, and of the id that a node derives from a deduplication id."""

_FORMS: Final = re.compile(
    r"(?P<topic>[a-zA-Z0-9._-]{1,249}):(?:"
    r"(?P<partition>[0-9]{1,9}):(?P<offset>[0-9]{1,18}):(?P<digest>[0-9a-f]{16})"
    rf"|due:(?P<due_ms>[0-9]{{1,15}}):(?P<schedule_id>{SCHEDULE_ID.pattern})(?::(?P<scheduled_digest>[0-9a-f]{{16}}))?"
    r"|unknown:[0-9a-f]{16}"
    r"|(?P<outbox>outbox):.+)"
)


class WrittenJob(NamedTuple):
    topic: str
    partition: int
    offset: int
    digest: str


class ScheduledJob(NamedTuple):
    topic: str
    due_ms: int
    schedule_id: str
    digest: str | None


class UnplacedJob(NamedTuple):
    topic: str


def value_digest(value: bytes | None) -> str:
    return blake2b(value or b"", digest_size=DIGEST_BYTES).hexdigest()


def written_ref(topic: str, partition: int, offset: int, value: bytes | None) -> str:
    """Return the reference of the job that was written with this value. The offset is -1 if it is not known."""
    position = "unknown" if offset < 0 else f"{partition}:{offset}"
    return f"{topic}:{position}:{value_digest(value)}"


def scheduled_ref(topic: str, due_ms: int, schedule_id: str, digest: str | None = None) -> str:
    """Return the reference of a schedule's job. It needs the `digest` of its value if later jobs may have its id."""
    ref = f"{topic}:due:{due_ms}:{schedule_id}"
    return ref if digest is None else f"{ref}:{digest}"


def parse_ref(ref: str) -> WrittenJob | ScheduledJob | UnplacedJob:
    """Return what a reference names. Raises ValueError for any other text, and for the reference of an outbox."""
    found = _FORMS.fullmatch(ref) if isinstance(ref, str) else None
    if found is None:
        raise ValueError(
            f"{str(ref)[:SHOWN_MAX]!r} is not the reference of a job: pass the `ref` that enqueue has returned"
        )
    if found["outbox"]:
        raise ValueError(f"{ref[:SHOWN_MAX]!r} names a job of an outbox, and only that outbox knows its place: ask it")
    if found["digest"]:
        return WrittenJob(found["topic"], int(found["partition"]), int(found["offset"]), found["digest"])
    if found["schedule_id"]:
        return ScheduledJob(found["topic"], int(found["due_ms"]), found["schedule_id"], found["scheduled_digest"])
    return UnplacedJob(found["topic"])
