"""Converts the durations that an application passes to seconds."""

import datetime as dt
from typing import TypeVar

Other = TypeVar("Other")


def in_seconds(duration: dt.timedelta | Other) -> float | Other:
    """Return the seconds of a `timedelta`, and any other value as it is, for the caller to check."""
    return duration.total_seconds() if isinstance(duration, dt.timedelta) else duration
