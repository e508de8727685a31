"""Wakes a sleeping relay when a row commits. It only saves time, because a relay without a bell polls.

NOTIFY makes all commits that use it take turns, so a commit notifies only while a relay sleeps. That relay holds an
advisory lock, and the bell is then *armed*. The trigger tries to share the lock, which never waits, and notifies if it
can't. A relay gets the lock only when the commits that share it have ended, and then looks once more.
So it misses no row.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal

from kraft_log.core.databases.dialects import as_parameter
from kraft_log.core.databases.notifications import Listener, listen
from kraft_log.core.outbox.tables import BELL_LOCK, CHANNEL, ROWS_TABLE

if TYPE_CHECKING:
    from kraft_log.core.databases.database import Link
    from kraft_log.core.databases.own_connection import OwnConnection

Arming = Literal["armed", "taken", "unavailable"]
"""A bell is `taken` while another relay sleeps. It is `unavailable` without notifications, or during a commit."""

_KEY: Final = f"{BELL_LOCK}, CAST(CAST(CAST(CAST(:table AS TEXT) AS regclass) AS oid) AS int)"
_ARM: Final = f"""
    SELECT CASE WHEN pg_try_advisory_lock({_KEY}) THEN 'armed'
        WHEN pg_try_advisory_xact_lock_shared({_KEY}) THEN 'unavailable' ELSE 'taken' END"""
_END_IF_FROZEN: Final = "SELECT set_config(name, :limit, false) FROM pg_settings WHERE name = 'idle_session_timeout'"
"""With this setting, PostgreSQL 14 and later free the lock of a frozen relay."""
_FROZEN_S: Final = 60


class Bell:
    """The bell on a relay's own connection. After an error of that connection, call `reset`."""

    def __init__(self, connection: OwnConnection, look_s: float) -> None:
        """`look_s` is the longest time for which the relay sleeps."""
        self.is_armed = False
        self._connection = connection
        self._idle_limit = f"{_FROZEN_S + 2 * min(look_s, 86400):.0f}s"
        self._has_tried = False
        self._listener: Listener | None = None
        self._table = ROWS_TABLE

    def arm(self, prefix: str) -> Arming:
        """Try to arm the bell. If that succeeds, the caller must look for rows before it waits."""
        if not self._has_tried:
            self._listener = self._connection.call(self._listen)
            self._has_tried = True
        if self._listener is None:
            return "unavailable"
        self._listener.wait(0)  # the look will find the rows of earlier rings
        self._table = as_parameter(prefix) + ROWS_TABLE
        result: Arming = self._connection.call(lambda link: link.execute_alone(_ARM, {"table": self._table}))[0][0]
        self.is_armed = result == "armed"
        return result

    def wait(self, seconds: float) -> bool:
        """Return True as soon as the bell rings, or False after this time."""
        assert self._listener is not None
        return self._listener.wait(seconds)

    def disarm(self) -> None:
        if self.is_armed:
            self.is_armed = False
            unlock = f"SELECT pg_advisory_unlock({_KEY})"
            self._connection.call(lambda link: link.execute_alone(unlock, {"table": self._table}))

    def reset(self) -> None:
        self._connection.close()
        self.is_armed = False
        self._has_tried = False
        self._listener = None

    def _listen(self, link: Link) -> Listener | None:
        if (listener := listen(link, CHANNEL)) is not None:
            link.execute_alone(_END_IF_FROZEN, {"limit": self._idle_limit})
        return listener
