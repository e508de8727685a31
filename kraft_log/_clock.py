"""The clock of the client's deadlines, and the conversion of the application's durations to seconds."""

import datetime as dt
import sys
import time
from typing import TypeVar

Other = TypeVar("Other")


def in_seconds(duration: dt.timedelta | Other) -> float | Other:
    """Return the seconds of a `timedelta`, and any other value as it is, for the caller to check."""
    return duration.total_seconds() if isinstance(duration, dt.timedelta) else duration


def monotonic() -> float:
    """Return `time.monotonic()`, or the real value if freezegun has replaced that function.

    With a frozen clock, no deadline would ever pass, and a call that awaits one would hang. Keeping the real function
    from the import would not help, because the client is often first imported inside such a test.
    """
    read = time.monotonic
    if read.__module__ == "freezegun.api":
        read = sys.modules["freezegun.api"].real_monotonic
    return read()
