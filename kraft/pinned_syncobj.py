"""pysyncobj 0.3.17's SyncObj with readable names for its private attributes, which only this module uses.

The library starts elections, counts votes, advances the commit index, makes a leader without a majority resign, times
the heartbeats, and orders the steps of one tick. Kraft replaces its journal, transport and serializer, its forwarding
and pickling of commands, and the code that applies entries.

tests/kraft/test_pinned_privates.py checks that the pinned version has every private name.
"""

# ruff: noqa: N802 - the overridden names are the library's

from operator import attrgetter
from typing import TYPE_CHECKING, Any, Generic, TypeVar, overload

import pysyncobj.syncobj
from pysyncobj import SyncObj, SyncObjConf

from kraft.files.journal import DurableJournal
from kraft.voters import Voter

PREFIX = "_SyncObj__"
FOLLOWER = pysyncobj.syncobj._RAFT_STATE.FOLLOWER  # noqa: SLF001 - the border to the library
CANDIDATE = pysyncobj.syncobj._RAFT_STATE.CANDIDATE  # noqa: SLF001 - the border to the library
LEADER = pysyncobj.syncobj._RAFT_STATE.LEADER  # noqa: SLF001 - the border to the library

_create_library_journal = pysyncobj.syncobj.createJournal


def _create_journal(journal: Any) -> Any:
    """Accept a journal object in place of a file name, since the library has no hook for a journal."""
    return journal if isinstance(journal, DurableJournal) else _create_library_journal(journal)


pysyncobj.syncobj.createJournal = _create_journal


T = TypeVar("T")


class Private(property, Generic[T]):
    """A property that gives a private attribute of SyncObj a readable name.

    The getter is an `attrgetter`, which runs no Python code, because one tick reads dozens of these attributes.
    """

    def __init__(self, name: str) -> None:
        self.name = private_name = PREFIX + name
        super().__init__(attrgetter(private_name), lambda instance, value: setattr(instance, private_name, value))

    if TYPE_CHECKING:

        @overload  # type: ignore[override]  # narrower than those of `property`, which know no type
        def __get__(self, instance: None, owner: type) -> "Private[T]": ...
        @overload
        def __get__(self, instance: object, owner: type) -> T: ...
        def __get__(self, instance: object | None, owner: type) -> "T | Private[T]": ...
        def __set__(self, instance: object, value: T) -> None: ...


class PinnedSyncObj(SyncObj):  # type: ignore[misc]  # pysyncobj has no type hints
    """pysyncobj's SyncObj with readable names. A subclass implements the hooks, such as `on_message` and `compact`."""

    state: Private[int] = Private("raftState")
    leader: Private[Voter | None] = Private("raftLeader")
    current_term: Private[int] = Private("raftCurrentTerm")
    voted_for: Private[int | None] = Private("votedForNodeId")
    campaign_at: Private[float] = Private("raftElectionDeadline")
    """The election deadline: the time on the clock of `now` at which the library starts an election."""
    committed: Private[int] = Private("raftCommitIndex")
    applied: Private[int] = Private("raftLastApplied")
    others: Private[set[Voter]] = Private("otherNodes")
    connected: Private[set[Voter]] = Private("connectedNodes")
    counted_match: Private[dict[Voter, int]] = Private("raftMatchIndex")
    """The match index of each voter that the library counts for the commit index."""
    last_response_at: Private[dict[Voter, float]] = Private("lastResponseTime")
    next_heartbeat_at: Private[float] = Private("newAppendEntriesTime")
    links: Private[Any] = Private("transport")
    _needs_dump: Private[bool] = Private("needLoadDumpFile")

    def __init__(self, voter: Voter, others: list[Voter], conf: SyncObjConf, transport: Any) -> None:
        super().__init__(voter, others, conf=conf, transport=transport)
        self._needs_dump = False
        for message in ("status", "add", "remove", "set_version", "transfer"):
            transport.setOnUtilityMessageCallback(message, None)
        self._poller = _NothingToPoll()

    def __dir__(self) -> list[str]:
        """Keep the library from evaluating every property in its search for @replicated methods."""
        return []

    @staticmethod
    def now() -> float:
        """Return the time in monotonic seconds, from the clock that the library's timers use."""
        now: float = pysyncobj.syncobj.monotonicTime()
        return now

    def election_timeout_s(self) -> float:
        """A new random election timeout."""
        timeout_s: float = self._SyncObj__generateRaftTimeout()
        return timeout_s

    def store_term(self, term: int, voted_for: int | None) -> None:
        """Store the term and vote durably."""
        self._SyncObj__setCurrentTerm(term, voted_for)

    def become_follower(self) -> None:
        self._SyncObj__setState(FOLLOWER)

    def count_vote(self, voter: Voter) -> None:
        """Count one vote of the current term; with a majority this node becomes the leader."""
        super()._SyncObj__onMessageReceived(voter, {"type": "response_vote", "term": self.current_term})

    def become_leader(self) -> None:
        """Set the leader's state and append a no-op of the new term."""
        super()._SyncObj__onBecomeLeader()

    def library_tick(self) -> None:
        """Run one tick of the library: campaign if due, advance the commit index, apply, send heartbeats and compact.

        For the last three steps it calls the hooks `apply_committed`, `send_heartbeats` and `compact`.
        """
        self._onTick(0.0)

    # Hooks, which the library calls and a subclass implements

    def on_message(self, voter: Voter, message: Any) -> None:
        raise NotImplementedError

    def on_connected(self, voter: Voter) -> None:
        raise NotImplementedError

    def on_elected(self) -> None:
        raise NotImplementedError

    def send_heartbeats(self) -> None:
        raise NotImplementedError

    def apply_committed(self) -> None:
        raise NotImplementedError

    def compact(self) -> None:
        raise NotImplementedError

    def _SyncObj__onMessageReceived(self, voter: Voter, message: Any) -> None:
        self.on_message(voter, message)

    def _SyncObj__onNodeConnected(self, voter: Voter) -> None:
        super()._SyncObj__onNodeConnected(voter)
        self.on_connected(voter)

    def _SyncObj__onBecomeLeader(self) -> None:
        self.on_elected()

    def _SyncObj__sendAppendEntries(self) -> None:
        self.send_heartbeats()

    def _SyncObj__applyLogEntries(self) -> bool:
        self.apply_committed()
        return False

    def _SyncObj__tryLogCompaction(self) -> None:
        self.compact()

    def _checkCommandsToApply(self) -> None:
        """Turn off the library's own queue of commands, because `Core.propose` appends proposals directly."""

    def _SyncObj__doApplyCommand(self, _command: bytes) -> None:
        raise AssertionError("the library's apply path unpickles commands")

    def _SyncObj__loadDumpFile(self, **_arguments: object) -> None:
        raise AssertionError("the library's snapshots are pickled")


class _NothingToPoll:
    """Replaces the library's poller, since the transport handles the sockets."""

    def poll(self, timeout: float) -> None:
        pass
