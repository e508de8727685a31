"""The types of fields that several resources share (partition, offset and timestamp), and conversions of times."""

import datetime as dt
from typing import Annotated, Final

from msgspec import UNSET, Meta, UnsetType

from metadata.integers import MAX_INT32, MAX_INT64

PartitionField = Annotated[int, Meta(ge=0, le=MAX_INT32)]
OffsetField = Annotated[int, Meta(ge=0, le=MAX_INT64)]
TimestampField = Annotated[int, Meta(ge=0, le=MAX_INT64)]
"""A time in milliseconds since the epoch, like all timestamps of this API."""

_EPOCH: Final = dt.datetime(1970, 1, 1, tzinfo=dt.UTC)
_MILLISECOND: Final = dt.timedelta(milliseconds=1)
_UNSET_TIME: Final = dt.datetime(1, 1, 1, tzinfo=dt.UTC)
"""The zero value of Go's `time.Time`, which its programs send for a time that was never set."""


def timestamp_ms(timestamp: int | dt.datetime | UnsetType | None, now_ms: int) -> int:
    """Convert a client's timestamp to milliseconds since the epoch, or return `now_ms` if the client sent none.

    A date and time without a time zone is taken as UTC. `0001-01-01T00:00:00Z` counts as no timestamp.
    """
    if timestamp is None or timestamp is UNSET:
        return now_ms
    if isinstance(timestamp, int):
        return timestamp
    if timestamp.tzinfo is None:
        timestamp = timestamp.replace(tzinfo=dt.UTC)
    return now_ms if timestamp == _UNSET_TIME else (timestamp - _EPOCH) // _MILLISECOND


def date_time(timestamp_ms: int) -> str | None:
    """Format a timestamp as an RFC 3339 time in UTC. Return None if its year would have more than four digits."""
    try:
        moment = _EPOCH + timestamp_ms * _MILLISECOND
    except OverflowError:
        return None
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")
