"""Share sessions (KIP-932): the partitions that a member fetches from this broker, and where it may hold locks.

ShareFetch and ShareAcknowledge requests advance the same session epoch.

Invariant: when a session is closed or its connection is lost, the member's records are released at once. Records that
were acquired but not yet sent to the member do not count as delivered.
"""

from typing import TYPE_CHECKING, Final, Protocol

from metadata.integers import MAX_INT32
from wire.errors import ErrorCode, RefusedError

if TYPE_CHECKING:
    from broker.groups.share.state import SharedPartition
    from broker.shares.queue import Queue

OPEN_EPOCH: Final = 0
CLOSE_EPOCH: Final = -1


class SessionFetch(Protocol):
    def stop_waiting(self) -> None:
        """Stop waiting for records, and answer the fetch as soon as possible."""

    def give_back(self) -> None:
        """Give back the records that the fetch has acquired, and answer it without records as soon as possible."""


class ShareSession:
    __slots__ = ("connection", "epoch", "fetches", "group_id", "locked", "member_id", "partitions")

    def __init__(self, group_id: str, member_id: str, connection: object) -> None:
        self.group_id = group_id
        self.member_id = member_id
        self.connection = connection
        self.epoch = 1
        self.partitions: dict[SharedPartition, Queue | None] = {}
        """The session's partitions, each with the queue that its last fetch used, or None before that."""
        self.locked: dict[SharedPartition, Queue] = {}
        """The queues from which the member has acquired records, and in which it may therefore hold locks."""
        self.fetches: dict[SessionFetch, None] = {}
        """The session's fetches that are not answered yet."""


class ShareSessions:
    """All share sessions of one broker, by group and member, and by connection. Used on the node's loop."""

    def __init__(self, count_max: int) -> None:
        self._count_max = count_max
        self._sessions: dict[tuple[str, str], ShareSession] = {}
        self._by_connection: dict[object, dict[ShareSession, None]] = {}
        self._is_draining = False

    def __len__(self) -> int:
        return len(self._sessions)

    def open(self, group_id: str, member_id: str, connection: object) -> ShareSession:
        """Begin a session without partitions. If the member has an earlier session, it keeps that session's locks."""
        session = self._sessions.get((group_id, member_id))
        if session is None:
            if len(self._sessions) >= self._count_max:
                reason = f"this broker has {self._count_max} share sessions, which is group.share.max.share.sessions"
                raise RefusedError(ErrorCode.SHARE_SESSION_LIMIT_REACHED, reason)
            session = self._sessions[group_id, member_id] = ShareSession(group_id, member_id, connection)
            self._by_connection.setdefault(connection, {})[session] = None
        self._take_over(session, connection)
        session.epoch = 1
        session.partitions = {}
        return session

    def resume(self, group_id: str, member_id: str, epoch: int, connection: object) -> ShareSession:
        """Check the epoch of a member's next request, advance the session's epoch, and return the session.

        After a request with `CLOSE_EPOCH`, the caller must close the session. Raises RefusedError.
        """
        session = self._sessions.get((group_id, member_id))
        if session is None:
            reason = "this broker has no share session of the member: fetch with epoch 0"
            raise RefusedError(ErrorCode.SHARE_SESSION_NOT_FOUND, reason)
        if epoch not in (session.epoch, CLOSE_EPOCH):
            reason = f"the share session expects epoch {session.epoch}, not {epoch}"
            raise RefusedError(ErrorCode.INVALID_SHARE_SESSION_EPOCH, reason)
        session.epoch = session.epoch % MAX_INT32 + 1
        self._take_over(session, connection)
        return session

    def _take_over(self, session: ShareSession, connection: object) -> None:
        """Bind the session to the connection of a new request, and end the waiting of the session's earlier fetches.

        Answers leave in order, so a fetch that still waited would delay the answer to the new request.
        """
        if session.connection is not connection:
            self._unbind(session)
            session.connection = connection
            self._by_connection.setdefault(connection, {})[session] = None
        for fetch in list(session.fetches):
            fetch.stop_waiting()

    def _unbind(self, session: ShareSession) -> None:
        """Forget the session's connection. A bug may have kept the session from being bound to it (L11)."""
        sessions = self._by_connection.get(session.connection, {})
        sessions.pop(session, None)
        if not sessions:
            self._by_connection.pop(session.connection, None)

    def close(self, session: ShareSession) -> None:
        del self._sessions[session.group_id, session.member_id]
        self._unbind(session)
        for fetch in list(session.fetches):
            fetch.give_back()
        # A release counts as a delivery. If the node is stopping, the locks end with this leader, which does not.
        if not self._is_draining:
            for queue in session.locked.values():
                queue.release_all(session.member_id)

    def on_connection_lost(self, connection: object) -> None:
        for session in list(self._by_connection.get(connection, ())):
            self.close(session)

    def drain(self) -> None:
        """Answer all fetches that wait, because the node is stopping."""
        self._is_draining = True
        for fetch in [fetch for session in self._sessions.values() for fetch in session.fetches]:
            fetch.stop_waiting()
