"""The random time that is added to `Retry-After`, so that clients that were refused together do not return together."""

import os
from typing import Final

JITTER_S_MAX: Final = 0.5


def jitter_s() -> float:
    """Return a random time from 0 to `JITTER_S_MAX`."""
    # The module `random` belongs to the application, which may have given all its processes the same seed.
    return int.from_bytes(os.urandom(2)) / 2**16 * JITTER_S_MAX
