"""Fetches the metadata log from voters, on an observer of a quorum whose voters are not in the log yet.

Voters of older releases send entries to each other only. So until the cluster is upgraded, an observer asks the leader,
or else another voter, for a snapshot and the commands after it, and stores nothing. It stops when the core gets entries
from a leader; `Core.fetched_index` keeps the core from applying again what was fetched (V12).

Invariants: each command is applied once, in the order of the log. The member fails with `OtherHistoryError` rather than
apply entries of another history to its state (S22).
"""

import asyncio
from collections.abc import Callable
from typing import Final

import msgspec
import structlog
from crc32c import crc32c

from kraft.core import Core
from kraft.errors import OtherHistoryError, OutcomeUnknown, PeerUnavailable
from kraft.fetching.log_fetch import FetchLog, FetchSnapshot, LogSlice, SnapshotChunk, decode_answer, encode
from kraft.peers.frames import Channel
from kraft.peers.transport import PeerTransport
from kraft.status import RoleChange
from kraft.threaded_quorum import MemberReports
from runtime.background.tasks import Tasks

LONG_POLL_MS: Final = 1000
ANSWER_TIMEOUT_S: Final = 3.0
"""How long an observer waits for a voter's answer. It exceeds the long poll plus a slow fsync at the voter."""
RETRY_S: Final = 0.05
AVOID_S: Final = 1.0
"""How long an observer prefers other voters to a voter that has not answered or knows no leader."""
LEADER_FORGOTTEN_S: Final = 3.0

_log = structlog.get_logger("kraft.log_follower")


class LogFollower:
    """Fetches committed commands from the voters in a task, and applies them to an observer's state machine.

    Use it on the quorum's thread only, except that any thread may read its integers.
    """

    def __init__(self, core: Core, transport: PeerTransport, reports: MemberReports, wake: Callable[[], None]) -> None:
        """Start to fetch. `wake` is called whenever commands were applied, or the term or the leader has changed."""
        self.leader_id: int | None = None
        self.term = 0
        self._core = core
        self._transport = transport
        self._reports = reports
        self._wake = wake
        self._chunks = bytearray()
        self._chunks_index = 0
        self._must_fetch_snapshot = False
        self._last_command = (0, 0)
        self._rotation = core.config.node_id  # so that observers start with different voters
        self._avoid_until_s: dict[int, float] = {}
        self._leader_seen_at_s = 0.0
        self.task = Tasks(reports.failed).start(self._follow(), "log follower")

    @staticmethod
    def is_needed(core: Core) -> bool:
        """Whether the node must fetch the log, because it is an observer to which no leader has ever sent entries."""
        return not core.is_voter and core.leader_id is None and core.journal.last_index == 1

    async def _follow(self) -> None:
        while self.is_needed(self._core):
            voter_id = self._next_voter()
            if voter_id is None or not await self._ask(voter_id):
                self._forget_silent_leader()
                await asyncio.sleep(RETRY_S)

    def _next_voter(self) -> int | None:
        """Return the voter to ask: the leader if it is connected and answers, else each connected voter in turn."""
        now_s = asyncio.get_running_loop().time()
        hellos = filter(None, map(self._transport.hello_of, sorted(self._core.config.voters)))
        linked = [hello.node_id for hello in hellos if hello.logged_voters is None]
        answering = [node_id for node_id in linked if self._avoid_until_s.get(node_id, 0.0) <= now_s]
        if self.leader_id in answering:
            return self.leader_id
        candidates = answering or linked
        self._rotation += 1
        return candidates[self._rotation % len(candidates)] if candidates else None

    async def _ask(self, voter_id: int) -> bool:
        """Fetch from a voter once, and apply the answer. Return False if the next fetch should wait."""
        request: FetchLog | FetchSnapshot = FetchLog(self._core.fetched_index + 1, LONG_POLL_MS, self._last_command)
        if self._must_fetch_snapshot:
            request = FetchSnapshot(self._chunks_index, len(self._chunks))
        try:
            payload = await self._transport.requests.call(
                voter_id, Channel.METADATA_LOG, encode(request), timeout_s=ANSWER_TIMEOUT_S
            )
            answer = decode_answer(payload)
        except (PeerUnavailable, OutcomeUnknown, msgspec.MsgspecError) as error:
            _log.info("metadata fetch failed", peer_id=voter_id, reason=str(error))
            self._avoid_until_s[voter_id] = asyncio.get_running_loop().time() + AVOID_S
            return False
        # A leader may have reached the core during the wait. From then on only the core applies entries.
        if not self.is_needed(self._core):
            return True
        if isinstance(answer, SnapshotChunk):
            return self._take_chunk(answer)
        return self._take_slice(voter_id, answer)

    def _take_slice(self, voter_id: int, answer: LogSlice) -> bool:
        if answer.is_other_history or (answer.entries and answer.entries[0][0] <= self._core.fetched_index):
            raise OtherHistoryError(f"the metadata of voter {voter_id} does not continue what this node has applied")
        self._update_leader(voter_id, answer)
        if answer.is_compacted:
            self._must_fetch_snapshot = True
            return True
        before = self._core.fetched_index
        for index, command in answer.entries:
            self._core.state_machine.apply(index, command)
            self._core.fetched_index = index
            self._last_command = index, crc32c(command)
        self._core.fetched_index = max(self._core.fetched_index, answer.next_index - 1)
        if self._core.fetched_index > before:
            self._report_applied()
        return self._core.fetched_index > before or answer.leader_id is not None

    def _take_chunk(self, chunk: SnapshotChunk) -> bool:
        if chunk.snapshot_index != self._chunks_index or chunk.offset != len(self._chunks):
            self._chunks.clear()
            self._chunks_index = chunk.snapshot_index
        if chunk.offset != len(self._chunks):
            return False
        self._chunks += chunk.data
        if len(self._chunks) < chunk.total_bytes:
            return bool(chunk.data)
        snapshot = bytes(self._chunks)
        self._chunks = bytearray()
        self._chunks_index = 0
        self._must_fetch_snapshot = False
        if crc32c(snapshot) != chunk.crc32c:
            _log.warning("metadata snapshot damaged, fetching it again", index=chunk.snapshot_index)
            return False
        if chunk.snapshot_index > self._core.fetched_index:
            self._core.state_machine.restore(chunk.snapshot_index, snapshot)
            self._core.fetched_index = chunk.snapshot_index
            self._report_applied()
        return True

    def _report_applied(self) -> None:
        self._reports.applied(self._core.fetched_index)
        self._wake()

    def _update_leader(self, voter_id: int, answer: LogSlice) -> None:
        """Take over the voter's leader and term, unless this node knows a later term."""
        if answer.leader_id is not None:
            self._leader_seen_at_s = asyncio.get_running_loop().time()
        else:
            self._avoid_until_s[voter_id] = asyncio.get_running_loop().time() + AVOID_S
        if answer.term > self.term or (answer.term == self.term and answer.leader_id is not None):
            self._set_role(answer.term, answer.leader_id)

    def _forget_silent_leader(self) -> None:
        if asyncio.get_running_loop().time() - self._leader_seen_at_s > LEADER_FORGOTTEN_S:
            self._set_role(self.term, None)

    def _set_role(self, term: int, leader_id: int | None) -> None:
        if (term, leader_id) != (self.term, self.leader_id):
            self.term = term
            self.leader_id = leader_id
            self._reports.role_changed(RoleChange(term=term, leader_id=leader_id, is_leader=False))
            self._wake()
