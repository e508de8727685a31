"""The clock of the client's deadlines, which goes on while an application's test has stopped the time."""

import sys
import time


def monotonic() -> float:
    """Return `time.monotonic()`, or the real value if freezegun has replaced that function.

    With a frozen clock, no deadline would ever pass, and a call that awaits one would hang. Keeping the real function
    from the import would not help, because the client is often first imported inside such a test.
    """
    read = time.monotonic
    if read.__module__ == "freezegun.api":
        read = sys.modules["freezegun.api"].real_monotonic
    return read()
