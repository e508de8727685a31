"""The stored form of a schedule, which the coordinators' log and the checkpoints share.

A schedule is a record that is written to its topic later, once or again and again. Add only fields with defaults to
these structs, because backups keep them for years.
"""

import datetime as dt
from typing import Annotated, Final
from uuid import UUID

from msgspec import Meta, Struct

from metadata.integers import MAX_INT32

TIME_MS_MAX: Final = 253_370_764_800_000
"""The start of the year 9999. Python's dates end with that year."""

Milliseconds = Annotated[int, Meta(ge=0, le=TIME_MS_MAX)]


class Timing(Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """When a record is to be written, as the client has declared it. `broker/schedules/timing.py` has the rules."""

    delay_ms: Milliseconds | None = None
    at_ms: Milliseconds | None = None
    every_ms: Milliseconds | None = None
    cron: str | None = None
    timezone: str | None = None

    @property
    def repeats(self) -> bool:
        return self.every_ms is not None or self.cron is not None


class Schedule(Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """A pending schedule with its record."""

    schedule_id: str
    due_ms: Milliseconds
    """The next time at which the record is to be written."""
    timing: Timing
    owner: tuple[str, str]
    """The principal and the address of the client that made the schedule. Each delivery needs that client's right."""
    key: bytes | None = None
    value: bytes | None = None
    headers: Annotated[tuple[tuple[str, bytes | None], ...], Meta(max_length=10_000)] = ()
    partition: Annotated[int, Meta(ge=0, le=MAX_INT32)] | None = None
    missed_count: Annotated[int, Meta(ge=0, le=TIME_MS_MAX)] = 0
    """How many times of a repeating schedule were left out so far, because a later time was already due."""
    due_local: Annotated[dt.datetime, Meta(tz=False)] | None = None
    """The local date and time of a cron line that `due_ms` stands for (metadata version 8)."""
    last_run_ms: Milliseconds | None = None
    """When a repeating schedule's last record was written, which is that record's timestamp (metadata version 9)."""

    @property
    def size_bytes(self) -> int:
        """The size of the record's key, value and headers."""
        headers_bytes = sum(len(name) + len(content or b"") for name, content in self.headers)
        return len(self.key or b"") + len(self.value or b"") + headers_bytes


class SchedulePage(Struct, frozen=True):
    """Some pending schedules of one topic, as a checkpoint has them."""

    topic_id: UUID
    count: int
    packed: bytes
    """A list of `Schedule` in MessagePack, compressed with zstd."""


class ScheduleExport(Struct, frozen=True):
    """One part of a cluster's pending schedules, as a node gives it to a backup."""

    pages: list[SchedulePage]
    following: tuple[int, int] | None
    """The shard and the offset at which the next part begins, or None after the last part."""
