"""Fetch sessions (KIP-227): the node remembers what a client fetches, so that requests and answers name only changes.

A request is refused if it has an unknown id (FETCH_SESSION_ID_NOT_FOUND) or an unexpected epoch
(INVALID_FETCH_SESSION_EPOCH), or if it switches between topic ids and names (FETCH_SESSION_TOPIC_ID_ERROR). The client
then starts again with a full fetch. Invariants:

- There are at most `slots` sessions, and a follower's session is never evicted for a consumer's session.
- A session answers one request at a time, in the order of their epochs, and only for its owner.
- Each follower and each connection has at most one session. A session ends with the last connection that used it,
  because it costs time at every append to its partitions.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final

from broker.access.identity import Identity
from broker.fetches.fetch_set import FetchedPartition, FetchSet
from broker.fetches.fetch_values import FetchResult, Follower
from wire.errors import ErrorCode, RefusedError

NO_SESSION: Final = 0
FULL_EPOCH: Final = 0
FINAL_EPOCH: Final = -1
EPOCH_MAX: Final = 2**31 - 1
STALE_AFTER_S: Final = 120.0
"""The age that decides which sessions may be evicted when all slots are taken, as in Kafka.

A session that was not used for this long may be evicted for a new session. A consumer's session that is younger than
this is not evicted for another consumer's larger session.
"""


class FetchSession:
    """The partitions that one client fetches, which the node remembers between that client's requests."""

    __slots__ = ("connection", "created_s", "epoch", "fetched", "session_id", "used_s", "uses_topic_ids")

    def __init__(
        self, session_id: int, fetched: FetchSet, *, uses_topic_ids: bool, connection: object, now_s: float
    ) -> None:
        self.session_id = session_id
        self.epoch = 1  # of the next request
        self.fetched = fetched
        self.uses_topic_ids = uses_topic_ids
        self.connection = connection
        """The connection of the last request."""
        self.created_s = self.used_s = now_s

    @property
    def follower(self) -> Follower | None:
        return self.fetched.follower

    @property
    def identity(self) -> Identity | None:
        return self.fetched.identity

    @property
    def size(self) -> int:
        return len(self.fetched)


@dataclass(slots=True)
class FetchMetadata:
    """The session id and epoch of a request."""

    session_id: int
    epoch: int

    @property
    def is_full(self) -> bool:
        return self.epoch in (FULL_EPOCH, FINAL_EPOCH)


def has_changed(partition: FetchedPartition, answered: FetchResult) -> bool:
    """Whether an incremental answer must include this partition."""
    found = answered.fetched
    if found is None or found.diverging is not None or found.preferred_id >= 0:
        return True
    return len(found.slice.data) > 0 or partition.is_behind(found)


def note_sent(partition: FetchedPartition, answered: FetchResult) -> None:
    """Remember what the client now knows of the partition."""
    found = answered.fetched
    partition.sent_high_watermark = -1 if found is None else found.high_watermark
    partition.sent_log_start_offset = -1 if found is None else found.log_start_offset


class FetchSessions:
    """All fetch sessions of a node. `new_id` returns a random id from 1 to 2^31-1, and `now_s` is a monotonic clock."""

    def __init__(self, *, slots: int, new_id: Callable[[], int], now_s: Callable[[], float]) -> None:
        self._slots = slots
        self._new_id = new_id
        self._now_s = now_s
        self._sessions: dict[int, FetchSession] = {}  # the one unused for the longest time first
        self._by_client: dict[object, FetchSession] = {}
        """Each session under its connection, and a follower's session also under the follower's broker id."""

    def __len__(self) -> int:
        return len(self._sessions)

    def open(self, fetched: FetchSet, *, uses_topic_ids: bool, connection: object) -> FetchSession | None:
        """End the client's previous session, and create a new session for its full fetch.

        Return None if the fetch has no partitions or no slot can be freed. The client then continues with full fetches.
        """
        now_s = self._now_s()
        for client in _clients(connection, fetched.follower):
            self._end(client)
        if not len(fetched) or not self._make_space(fetched, now_s):
            return None
        session_id = self._new_id()
        while session_id in self._sessions:
            session_id = self._new_id()
        session = FetchSession(session_id, fetched, uses_topic_ids=uses_topic_ids, connection=connection, now_s=now_s)
        self._sessions[session_id] = session
        self._by_client.update(dict.fromkeys(_clients(connection, fetched.follower), session))
        fetched.watch()
        return session

    def resume(
        self,
        named: FetchMetadata,
        *,
        follower: Follower | None,
        uses_topic_ids: bool,
        connection: object,
        identity: Identity | None = None,
    ) -> FetchSession:
        """Return the session that an incremental fetch names, and advance the session's epoch.

        Raise RefusedError if the session is unknown or another client's, or if the request does not fit the session.
        """
        session = self._sessions.get(named.session_id)
        if session is None or session.follower != follower or session.identity != identity:
            raise RefusedError(
                ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
                f"fetch session {named.session_id} is not known here (any more): start a new one with a full fetch",
            )
        if session.epoch != named.epoch:
            raise RefusedError(
                ErrorCode.INVALID_FETCH_SESSION_EPOCH,
                f"fetch session {named.session_id} expects epoch {session.epoch}, not {named.epoch}",
            )
        if session.uses_topic_ids != uses_topic_ids:
            self.close(named.session_id, follower=follower)
            raise RefusedError(
                ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR,
                f"fetch session {named.session_id} was started {'with' if session.uses_topic_ids else 'without'} topic "
                "ids: start a new one with a full fetch",
            )
        if session.connection is not connection:
            self._move(session, connection)
        session.epoch = 1 if session.epoch == EPOCH_MAX else session.epoch + 1
        session.used_s = self._now_s()
        # Inserting the session again keeps `_sessions` in the order of last use.
        del self._sessions[named.session_id]
        self._sessions[named.session_id] = session
        return session

    def fetch_sets(self) -> Iterable[FetchSet]:
        return [session.fetched for session in self._sessions.values()]

    def partitions(self, session_id: int) -> Iterable[FetchedPartition]:
        """Return the partitions of a session, or nothing if the session is unknown."""
        session = self._sessions.get(session_id)
        return () if session is None else session.fetched

    def close(self, session_id: int, *, follower: Follower | None) -> None:
        """Remove the session; no effect if it is unknown or belongs to another client."""
        session = self._sessions.get(session_id)
        if session is not None and session.follower == follower:
            self._forget(session)

    def on_connection_lost(self, connection: object) -> None:
        """Remove the session whose latest request came over this connection."""
        self._end(connection, is_disconnected=True)

    def close_all(self) -> None:
        for session in list(self._sessions.values()):
            self._forget(session)

    def _end(self, client: object, *, is_disconnected: bool = False) -> None:
        if (session := self._by_client.get(client)) is not None:
            self._forget(session, is_disconnected=is_disconnected)

    def _move(self, session: FetchSession, connection: object) -> None:
        """Move a session to the client's new connection, if it reconnected before its old one was seen to end."""
        self._end(connection)
        del self._by_client[session.connection]
        session.connection = connection
        self._by_client[connection] = session

    def _forget(self, session: FetchSession, *, is_disconnected: bool = False) -> None:
        del self._sessions[session.session_id]
        for client in _clients(session.connection, session.follower):
            del self._by_client[client]
        session.fetched.end(is_disconnected=is_disconnected)

    def _make_space(self, fetched: FetchSet, now_s: float) -> bool:
        """Return whether a new session for `fetched` can have a slot, and evict another session if all slots are taken.

        The session that was unused the longest is evicted if it is stale. Otherwise the smallest session of a consumer
        is evicted. A consumer never evicts a follower's session, and evicts a session in use only if that session is
        smaller than its own and at least `STALE_AFTER_S` old.
        """
        if len(self._sessions) < self._slots:
            return True
        if not self._sessions:
            return False
        oldest = next(iter(self._sessions.values()))
        stale_s = now_s - STALE_AFTER_S
        if oldest.used_s <= stale_s and (oldest.follower is None or fetched.follower is not None):
            self._forget(oldest)
            return True
        consumers = [session for session in self._sessions.values() if session.follower is None]
        if fetched.follower is None:
            size = len(fetched)
            consumers = [session for session in consumers if session.size < size and session.created_s <= stale_s]
        if not consumers:
            return False
        self._forget(min(consumers, key=lambda session: session.size))
        return True


def _clients(connection: object, follower: Follower | None) -> tuple[object, ...]:
    """Return the keys under which `_by_client` has the session of this client."""
    return (connection,) if follower is None else (connection, follower.broker_id)
