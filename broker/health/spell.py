"""Measures for how long a trouble that comes in waves has lasted (pure)."""

import math
from typing import Final

WINDOW_S: Final = 1.0
"""How often the owner of a spell looks for the trouble."""
GAP_S: Final = 2.5
"""A shorter interruption does not end a spell. Refused clients, for example, return in waves."""


class Spell:
    """The time in which something has been seen again and again, without a gap of `GAP_S`."""

    def __init__(self) -> None:
        self._first_s = self._last_s = -math.inf

    def on_seen(self, now_s: float) -> None:
        if now_s - self._last_s > GAP_S + WINDOW_S:
            self._first_s = now_s - WINDOW_S
        self._last_s = now_s

    def has_lasted(self, duration_s: float, now_s: float) -> bool:
        return now_s - self._last_s <= GAP_S and self._last_s - self._first_s >= duration_s
