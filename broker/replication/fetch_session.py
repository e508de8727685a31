"""The follower's side of a fetch session (pure; KIP-227).

The leader remembers the fetched partitions, so a request names only changes. If the leader keeps no session (id 0), or
after any session error, the next request is a full one.
Invariants: `changed` and `forgotten` of an incremental request bring the leader's partitions up to date; a full request
names the previous session, which the leader then closes.
"""

from typing import Final, NamedTuple

from broker.replication.follower import FetchPosition

Key = tuple[int, int]
"""The topic's id as a number, and the partition. A round hashes it a dozen times, and a UUID does that in Python."""

NO_SESSION: Final = 0
FULL_FETCH_EPOCH: Final = 0
SESSION_EPOCH_MAX: Final = 2**31 - 1


class SessionRequest(NamedTuple):
    """The session part of a Fetch request; with `session_epoch` 0, `changed` holds all partitions."""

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
        """Fetch this partition from `position` on. It moves to the end of the order, so that all get their turn."""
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
        """The next request; only one may be in flight."""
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
            self._session_id, self._epoch = NO_SESSION, FULL_FETCH_EPOCH
        else:
            self._session_id = session_id
            self._epoch = 1 if self._epoch == SESSION_EPOCH_MAX else self._epoch + 1

    def reset(self) -> None:
        """Make the next request a full one."""
        self._epoch = FULL_FETCH_EPOCH
