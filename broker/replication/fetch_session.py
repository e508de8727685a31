"""The follower's side of a fetch session (KIP-227). The module is pure.

The leader remembers the fetched partitions, so an incremental request names only what has changed. The next request is
a full request if the leader keeps no session (id 0), and after any session error.

Invariants: `changed` and `forgotten` of an incremental request bring the leader's list of partitions up to date. A full
request names the previous session, so that the leader closes that session.
"""

from dataclasses import dataclass
from typing import Final

from broker.replication.follower import FetchPosition

Key = tuple[int, int]
"""Identifies a partition by its topic's id, as an integer, and its number.

The id is not a `UUID`, because each round hashes the key a dozen times and a `UUID` computes its hash in Python.
"""

NO_SESSION: Final = 0
FULL_FETCH_EPOCH: Final = 0
SESSION_EPOCH_MAX: Final = 2**31 - 1


@dataclass(slots=True)
class SessionRequest:
    """The part of a Fetch request that concerns the session. If `session_epoch` is 0, `changed` has all partitions."""

    session_id: int
    session_epoch: int
    changed: dict[Key, FetchPosition]
    forgotten: list[Key]


class FetchSession:
    """The fetch session of one follower with one leader."""

    def __init__(self) -> None:
        self.wanted: dict[Key, FetchPosition] = {}
        self._changed: dict[Key, None] = {}
        self._forgotten: dict[Key, None] = {}
        self._session_id = NO_SESSION
        self._epoch = FULL_FETCH_EPOCH

    def want(self, key: Key, position: FetchPosition) -> None:
        """Fetch this partition from `position` on.

        The partition moves to the end of the order, so that every partition gets its turn.
        """
        self.wanted.pop(key, None)
        self.wanted[key] = position
        self._changed[key] = None
        self._forgotten.pop(key, None)

    def drop(self, key: Key) -> None:
        """Stop fetching this partition; no effect if it is not fetched."""
        if self.wanted.pop(key, None) is not None:
            self._changed.pop(key, None)
            self._forgotten[key] = None

    def next_request(self) -> SessionRequest:
        """Return the next request, and count its changes as sent. Only one request may be in flight."""
        if self._epoch == FULL_FETCH_EPOCH:
            request = SessionRequest(self._session_id, FULL_FETCH_EPOCH, dict(self.wanted), [])
        else:
            changed = {key: self.wanted[key] for key in self._changed}
            request = SessionRequest(self._session_id, self._epoch, changed, list(self._forgotten))
        self._changed.clear()
        self._forgotten.clear()
        return request

    def on_answer(self, session_id: int) -> None:
        """Take over the session id of the leader's answer (0: the leader keeps no session)."""
        if session_id == NO_SESSION:
            self._session_id = NO_SESSION
            self._epoch = FULL_FETCH_EPOCH
        else:
            self._session_id = session_id
            self._epoch = 1 if self._epoch == SESSION_EPOCH_MAX else self._epoch + 1

    def reset(self) -> None:
        """Make the next request a full one."""
        self._epoch = FULL_FETCH_EPOCH
