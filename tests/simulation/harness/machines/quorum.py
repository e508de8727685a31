"""A model of the metadata quorum, with delays, unknown outcomes and stale leaders, on a virtual clock.

The real quorum has its own fuzzer (tests/kraft). This model keeps its promises and draws the rest: which node leads,
when each node learns of it and applies an entry, whether proposals of a deposed leader survive, and whether a request
arrives twice.

A restarted voter starts from its last snapshot and the entries that it knew to be committed, which may be fewer than it
had applied; observers and voters with a new disk start from nothing. The rest arrives over the network in pieces. So
the broker acts on an old image at first, as one does that returns before its session has ended (KIP-903).

Each voter has its own journal, and a leader has all entries of the voters that elect it. So the history forks only if
journals go back to earlier copies. A member that has applied entries which the leader lacks does not follow it.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from random import Random
from typing import Any

from kraft.errors import NotLeader, OtherHistoryError, OutcomeUnknown, PeerUnavailable
from kraft.peers.deaths import Deaths
from kraft.quorum_config import StateMachine
from kraft.status import QuorumStatus, RoleChange, VoterStatus
from tests.simulation.harness.machines.journal import BEFORE_THE_FIRST, Entry, Journal, continues
from tests.simulation.harness.machines.network import Network
from tests.simulation.harness.machines.virtual_loop import OsProcess, VirtualLoop, current_process
from wire.errors import ErrorCode, RefusedError

ELECTION_S = (0.3, 0.8)
STALE_LEADER_S = 1.5
POLL_INTERVAL_S = 0.05
SNAPSHOTS = 0.02
"""The share of applied entries that are followed by a snapshot."""
BEHIND_S = (0.0, 0.0, 0.05, 0.3, 1.0)
"""How long a restarted process may lag behind the log."""
ENTRIES_AT_A_TIME = 4
TWICE = 0.02
TWICE_WITHIN_S = (0.001, 0.05, 1.0)


@dataclass(slots=True)
class PendingProposal:
    """A command that a leader has accepted; None for a barrier."""

    term: int
    command: bytes | None
    future: "asyncio.Future[Any]"
    os_process: OsProcess
    skips: int
    """The number of empty entries that come before a barrier."""


class MetadataLog:
    """The committed log and the elections."""

    def __init__(self, loop: VirtualLoop, network: Network, rng: Random, voters: tuple[int, ...]) -> None:
        self.loop = loop
        self.network = network
        self.rng = rng
        self.voters = voters
        self.term = 0
        self.leader: SimulatedQuorum | None = None
        """Of one process: a restarted process does not lead in an earlier term."""
        self.entries = [BEFORE_THE_FIRST]
        """The history of the last leader."""
        self.nodes: dict[int, SimulatedQuorum] = {}
        self.journals = {voter: Journal() for voter in voters}
        self.on_commit: Callable[[int, bytes], None] = lambda _index, _command: None
        self.on_propose: Callable[[bytes], None] = lambda _command: None
        self.on_fork: Callable[[], None] = _never_forks
        """Called when `entries` are those of a leader that lacks committed ones."""
        self.killed: set[int] = set()
        """The nodes whose process has ended while their machine runs, so that their port refuses connections."""
        self.rejected: set[tuple[int, int]] = set()
        """The links (source, target) on which the target's port refuses although it may live. The two nodes have no
        link then, and the source sees a false sign of death."""
        self.keeps_order = False
        """Whether proposals that are made together commit in their order, as in the real quorum. Otherwise one may
        overtake another, which safety must not depend on."""
        self._last_commit_s = 0.0
        self._leaderless_s = 0.0
        loop.call_later(POLL_INTERVAL_S, self._poll)

    @property
    def leader_id(self) -> int | None:
        return None if self.leader is None else self.leader.node_id

    def lose_disk(self, node_id: int) -> None:
        """Empty the disk of a voter, which does not count until it has all entries again (S16)."""
        if node_id in self.journals:
            self.journals[node_id] = Journal(has_committed_directory=False)

    @property
    def all_count(self) -> bool:
        """Whether every voter has its data, so that one more disk may be lost (S16)."""
        return all(journal.has_committed_directory for journal in self.journals.values())

    # ---- elections

    def _poll(self) -> None:
        """Elect another leader if the current one seems dead, or was disconnected for an election timeout."""
        leads = self._leads()
        self._leaderless_s = 0.0 if leads else self._leaderless_s + POLL_INTERVAL_S
        if self._leaderless_s > self.rng.uniform(*ELECTION_S) or (not leads and self._seems_dead()):
            self.elect()
        if leads:
            self._replicate()
            self._announce_leader()
        self.loop.call_later(POLL_INTERVAL_S, self._poll)

    def _seems_dead(self) -> bool:
        """Whether a majority of the voters has seen the leader's sign of death."""
        voters = (self.nodes[voter] for voter in self.voters if voter in self.nodes)
        return 2 * sum(self.leader_id in voter.deaths.dead_ids for voter in voters) > len(self.voters)

    def elect(self) -> None:
        """Start a new term, if a voter can reach a majority and has all their entries."""
        candidates = [voter for voter in self.voters if self._has_majority(voter, self._votes_for)]
        if not candidates:
            return
        self.term += 1
        self.leader = self.nodes[self.rng.choice(candidates)]
        self._leaderless_s = 0.0
        before, self.entries = self.entries, [*self.leader.journal.entries, Entry(None)]
        if not continues(self.entries, before):
            self.on_fork()
        self._replicate()
        self._announce_leader()

    def _leads(self) -> bool:
        """Whether the elected process still runs and reaches a majority."""
        leader = self.leader
        if leader is None or self.nodes.get(leader.node_id) is not leader:
            return False
        return self._has_majority(leader.node_id, lambda voter, _: voter.shares_history)

    def _votes_for(self, voter: "SimulatedQuorum", candidate: "SimulatedQuorum") -> bool:
        return continues(candidate.journal.entries, voter.journal.entries)

    def _has_majority(self, node_id: int, agrees: Callable[["SimulatedQuorum", "SimulatedQuorum"], bool]) -> bool:
        node = self.nodes.get(node_id)
        if (
            node is None
            or node.os_process.is_stopped
            or not node.os_process.is_alive
            or not node.journal.has_committed_directory
        ):
            return False
        linked = [self.nodes[voter] for voter in self.voters if self._are_linked(node_id, voter)]
        return 2 * sum(one.journal.has_committed_directory and agrees(one, node) for one in linked) > len(self.voters)

    def _replicate(self) -> None:
        """Write the leader's entries to the journals of the voters that follow it."""
        assert self.leader_id is not None
        for voter in self.voters:
            if self._are_linked(self.leader_id, voter) and self.nodes[voter].shares_history:
                self.journals[voter].take(self.entries)

    def _are_linked(self, one: int, other: int) -> bool:
        node = self.nodes.get(other)
        if node is None or not node.os_process.is_alive or (node.os_process.is_stopped and one != other):
            return False
        return self.network.is_open(one, other) and self.network.is_open(other, one) and not self.rejects(one, other)

    def rejects(self, node_id: int, other_id: int) -> bool:
        return (node_id, other_id) in self.rejected or (other_id, node_id) in self.rejected

    def _announce_leader(self) -> None:
        leader_id = self.leader_id
        assert leader_id is not None
        for node_id, node in sorted(self.nodes.items()):
            if self._are_linked(leader_id, node_id):
                self._later(node, lambda node=node, term=self.term: node.on_leader(term, leader_id))

    def _later(self, node: "SimulatedQuorum", event: Callable[[], None]) -> None:
        distance_s = self.network.distance_s(self.leader_id or node.node_id, node.node_id)
        self.loop.call_later(self.network.delay_s() + distance_s, event, context=node.os_process.context)

    # ---- commands

    def take(self, node: "SimulatedQuorum", pending: PendingProposal) -> None:
        """Accept a command, and commit it after the time that disks and network take."""
        if pending.command is not None:
            self.on_propose(pending.command)
        distances_s = sorted(self.network.distance_s(node.node_id, voter) for voter in self.voters)
        delay_s = 2 * (self.network.delay_s() + distances_s[len(distances_s) // 2]) + self.rng.uniform(0.0002, 0.002)
        if self.keeps_order:
            delay_s = max(delay_s, self._last_commit_s + 1e-6 - self.loop.time())
            self._last_commit_s = self.loop.time() + delay_s
        self.loop.call_later(delay_s, self._commit, node, pending, context=no_process())

    def _commit(self, node: "SimulatedQuorum", pending: PendingProposal) -> None:
        still_leads = self.leader is node and self.term == pending.term
        if still_leads and not self._leads():
            self.loop.call_later(POLL_INTERVAL_S, self._commit, node, pending, context=no_process())
            return  # no majority is reachable: it waits, perhaps until the next election
        may_survive = pending.command is not None and self._leads() and continues(self.entries, node.journal.entries)
        if not still_leads and (not may_survive or self.rng.random() < 0.5):
            self._answer(pending, None, OutcomeUnknown("leadership was lost before it was committed"))
            return  # the next leader overwrites it; otherwise that leader had received it, and commits it
        self.entries += [Entry(pending.command) for _ in range(pending.skips if pending.command is None else 1)]
        self._replicate()
        index = len(self.entries) - 1
        if pending.command is not None:
            self.on_commit(index, pending.command)
        self.spread()
        if still_leads:
            self._later(node, lambda: node.answered(pending, index))
        else:
            self._answer(pending, None, OutcomeUnknown("leadership was lost; it was committed all the same"))

    def _answer(self, pending: PendingProposal, result: object, error: BaseException | None) -> None:
        self.loop.call_later(
            self.network.delay_s(), settle, pending.future, result, error, context=pending.os_process.context
        )

    def spread(self) -> None:
        """Send committed entries to all nodes that are connected to the leader."""
        for node_id, node in sorted(self.nodes.items()):
            if self.leader_id is not None and self._leads() and self._are_linked(self.leader_id, node_id):
                self._later(node, node.catch_up)


def _never_forks() -> None:
    raise AssertionError("S16: the model has elected a leader that lacks committed entries")


class SimulatedQuorum:
    """`kraft.quorum.MetadataQuorum` of one node, in one process."""

    def __init__(self, log: MetadataLog, node_id: int, machine: StateMachine) -> None:
        self.node_id = node_id
        self.os_process = current_process()
        self.leader_id: int | None = None
        self.foreign_leader_id: int | None = None
        self.term = 0
        self.last_applied = 0
        self.failure: BaseException | None = None
        self.journal = log.journals.get(node_id) or Journal()
        self._log = log
        self._machine = machine
        self._leader_contact_s = 0.0
        self._behind_until_s = 0.0
        self._answers: dict[int, object] = {}
        self._waiting: list[tuple[int, asyncio.Future[None]]] = []
        self._handler: Callable[[int, bytes], Awaitable[bytes]] | None = None
        self._role_callbacks: list[Callable[[RoleChange], None]] = []
        self._failure_callbacks: list[Callable[[BaseException], None]] = []
        self._deaths_callbacks: list[Callable[[frozenset[int]], None]] = []
        self.deaths = Deaths(self._report_deaths)
        self._links: dict[int, SimulatedQuorum | None] = {}
        """The process at the other end of each link that there has been; None while the link is closed."""

    @property
    def is_leader(self) -> bool:
        return self.leader_id == self.node_id

    @property
    def is_followed(self) -> bool:
        return self.is_leader and self._log.loop.time() - self._leader_contact_s <= 2 * POLL_INTERVAL_S

    @property
    def shares_history(self) -> bool:
        """Whether the last leader has all entries that this process has applied."""
        entries, index = self._log.entries, self.last_applied
        return index < len(entries) and entries[index] is self.journal.entries[index]

    @property
    def connected_ids(self) -> frozenset[int]:
        log = self._log
        return frozenset(n for n in log.nodes if n != self.node_id and log._are_linked(self.node_id, n))

    async def start(self) -> None:
        log = self._log
        log.nodes[self.node_id] = self
        log.killed.discard(self.node_id)
        self._behind_until_s = log.loop.time() + log.rng.choice(BEHIND_S)
        if applied := self.journal.applied:
            self._restore(self.journal)
            known = [applied, max(self.last_applied, applied - 3), self.last_applied]
            self._apply_up_to(log.rng.choice([*known, log.rng.randint(self.last_applied, applied)]))
        self._check_lease()

    def _restore(self, journal: Journal) -> None:
        """Restore a snapshot if it is newer than the applied state."""
        if journal.snapshot_index > self.last_applied:
            self._machine.restore(journal.snapshot_index, journal.snapshot)
            self.last_applied = journal.snapshot_index

    async def stop(self) -> None:
        if self._log.nodes.get(self.node_id) is self:
            del self._log.nodes[self.node_id]

    def _check_lease(self) -> None:
        """Resign as leader without contact to a majority."""
        loop = self._log.loop
        if loop.time() - self._leader_contact_s > STALE_LEADER_S:
            self.foreign_leader_id = None
            if self.is_leader:
                self._become(self.term, None)
        self._check_links()
        loop.call_later(POLL_INTERVAL_S, self._check_lease)

    def _check_links(self) -> None:
        """Report to `deaths` what a transport would see. The link to a silent process or machine stays open."""
        log, now_s = self._log, self._log.loop.time()
        for node_id in sorted({*log.nodes, *self._links} - {self.node_id}):
            peer = log.nodes.get(node_id)
            if log._are_linked(self.node_id, node_id):
                if self._links.get(node_id) is not peer:
                    self._links[node_id] = peer
                    self.deaths.on_linked(node_id, peer, now_s)
            elif self._links.get(node_id) is not None and self._is_refused_by(node_id):
                self._links[node_id] = None
                self.deaths.on_unlinked(node_id, now_s)
                self.deaths.on_refused(node_id)

    def _is_refused_by(self, node_id: int) -> bool:
        log = self._log
        is_reachable = log.network.is_open(self.node_id, node_id) and log.network.is_open(node_id, self.node_id)
        return (self.node_id, node_id) in log.rejected or (node_id in log.killed and is_reachable)

    def _report_deaths(self) -> None:
        for callback in self._deaths_callbacks:
            self._log.loop.call_soon(callback, self.deaths.dead_ids)

    @property
    def unlinked_since_s(self) -> Mapping[int, float]:
        return self.deaths.unlinked_since_s

    def watch_for_deaths(self) -> None:
        self.deaths.is_watching = True

    def doubt_death(self, node_id: int) -> None:
        self.deaths.doubt(node_id, self._log.loop.time())

    def on_deaths_change(self, callback: Callable[[frozenset[int]], None]) -> None:
        self._deaths_callbacks.append(callback)

    def on_leader(self, term: int, leader_id: int | None) -> None:
        """Handle a message from the leader."""
        if term < self.term:
            return
        if not self.shares_history and self.node_id not in self._log.voters:
            self._fail(OtherHistoryError("the voters' log does not continue what this observer has applied"))
            return
        self._leader_contact_s = self._log.loop.time()
        self.foreign_leader_id = None if self.shares_history else leader_id
        self._become(term, leader_id if self.shares_history else None)
        self.catch_up()

    def _fail(self, error: BaseException) -> None:
        if self.failure is None:
            self.failure = error
            self.leader_id = None
            for callback in self._failure_callbacks:
                self._log.loop.call_soon(callback, error)

    def _become(self, term: int, leader_id: int | None) -> None:
        if (term, leader_id) == (self.term, self.leader_id):
            return
        self.term, self.leader_id = term, leader_id
        change = RoleChange(term=term, leader_id=leader_id, is_leader=self.is_leader)
        for callback in self._role_callbacks:
            self._log.loop.call_soon(callback, change)

    def catch_up(self) -> None:
        """Apply committed entries: all, some of them for a while after the start, or the leader's snapshot."""
        log = self._log
        if not self.shares_history:
            return
        self.journal.take(log.entries)
        last = len(log.entries) - 1
        if log.loop.time() < self._behind_until_s:
            last = min(last, self.last_applied + log.rng.randint(0, ENTRIES_AT_A_TIME))
        elif log.leader is not None and last - self.last_applied > ENTRIES_AT_A_TIME and log.rng.random() < 0.5:
            self._restore(log.leader.journal)
        self._apply_up_to(last)

    def _apply_up_to(self, index: int) -> None:
        while self.last_applied < index:
            at = self.last_applied + 1
            command = self.journal.entries[at].command
            if command is not None:
                answer = self._machine.apply(at, command)
                if self.is_leader:
                    self._answers[at] = answer
            self.last_applied = at
        self._remember()
        for waiting in [one for one in self._waiting if one[0] <= self.last_applied]:
            self._waiting.remove(waiting)
            settle(waiting[1], None, None)

    def _remember(self) -> None:
        """Store the applied index in a voter's journal; observers store nothing."""
        log, journal = self._log, self.journal
        if self.node_id not in log.voters or journal.applied >= self.last_applied:
            return
        journal.applied = self.last_applied
        journal.has_committed_directory = journal.has_committed_directory or journal.applied == len(log.entries) - 1
        if log.rng.random() < SNAPSHOTS:
            journal.snapshot, journal.snapshot_index = self._machine.snapshot(), self.last_applied

    def answered(self, pending: PendingProposal, index: int) -> None:
        self._apply_up_to(len(self.journal.entries) - 1)
        settle(pending.future, index if pending.command is None else self._answers.pop(index, None), None)

    async def propose(self, command: bytes, *, timeout_s: float) -> object:
        return await self._take(command, timeout_s)

    async def barrier(self, *, timeout_s: float) -> int:
        index: int = await self._take(None, timeout_s)
        return index

    async def skip(self, count: int, *, timeout_s: float) -> None:
        await self._take(None, timeout_s, skips=count)

    async def _take(self, command: bytes | None, timeout_s: float, *, skips: int = 0) -> Any:
        if not self.is_leader:
            raise NotLeader(self.leader_id)
        pending = PendingProposal(self.term, command, self._log.loop.create_future(), current_process(), skips)
        self._log.take(self, pending)
        try:
            async with asyncio.timeout(timeout_s):
                answer = await pending.future
        except TimeoutError:
            raise OutcomeUnknown(f"not committed within {timeout_s} s") from None
        if answer is None:
            raise OutcomeUnknown("committed, but applied before this node led")
        return answer

    async def wait_applied(self, index: int, *, timeout_s: float) -> None:
        if self.last_applied >= index:
            return
        future: asyncio.Future[None] = self._log.loop.create_future()
        self._waiting.append((index, future))
        async with asyncio.timeout(timeout_s):
            await future

    def status(self) -> QuorumStatus:
        voters = tuple(
            VoterStatus(voter, "localhost", 1, None, None, None, directory_ok=True) for voter in self._log.voters
        )
        applied = self.last_applied
        return QuorumStatus(
            self.node_id, self.term, self.leader_id, applied, applied, 1, applied, 0, voters, are_voters_logged=True
        )

    async def change_voter(self, node_id: int, *, is_voter: bool, timeout_s: float) -> int:
        raise RefusedError(ErrorCode.INVALID_REQUEST, "the voters of this model are fixed: tests/kraft changes them")

    async def resign(self) -> bool:
        return False

    def on_role_change(self, callback: Callable[[RoleChange], None]) -> None:
        self._role_callbacks.append(callback)

    def on_failure(self, callback: Callable[[BaseException], None]) -> None:
        self._failure_callbacks.append(callback)

    def on_request(self, handler: Callable[[int, bytes], Awaitable[bytes]]) -> None:
        self._handler = handler

    def set_peer_endpoint(self, node_id: int, host: str, port: int) -> None:
        """Without effect: addresses are node ids."""

    def forget_peer(self, node_id: int) -> None:
        """Without effect: addresses are node ids."""

    async def request(self, node_id: int, payload: bytes, *, timeout_s: float) -> bytes:
        log, me = self._log, current_process()
        future: asyncio.Future[bytes] = log.loop.create_future()
        distance_s = log.network.distance_s(self.node_id, node_id)

        def answer(result: bytes | None, error: BaseException | None) -> None:
            peer = log.nodes.get(node_id)
            if peer is None or log.network.is_open(node_id, self.node_id):
                log.loop.call_later(
                    log.network.delay_s() + distance_s, settle, future, result, error, context=me.context
                )

        def deliver() -> None:
            peer = log.nodes.get(node_id)
            if peer is None or log.rejects(self.node_id, node_id):
                answer(None, PeerUnavailable(f"no connection to node {node_id}"))
            elif log.network.is_open(self.node_id, node_id):
                log.loop.call_soon(peer.serve, self.node_id, payload, answer, context=peer.os_process.context)

        log.loop.call_later(log.network.delay_s() + distance_s, deliver, context=no_process())
        if log.rng.random() < TWICE:  # as if the sender had missed the answer and tried again
            log.loop.call_later(log.rng.uniform(0, log.rng.choice(TWICE_WITHIN_S)), deliver, context=no_process())
        try:
            async with asyncio.timeout(timeout_s):
                return await future
        except TimeoutError:
            raise OutcomeUnknown(f"no answer from node {node_id} within {timeout_s} s") from None

    def serve(self, node_id: int, payload: bytes, answer: Callable[[bytes | None, BaseException | None], None]) -> None:
        handler = self._handler
        if handler is None:
            answer(None, PeerUnavailable(f"node {self.node_id}: not ready for requests yet"))
            return

        async def run() -> None:
            try:
                answer(await handler(node_id, payload), None)
            except Exception as error:  # noqa: BLE001 - as the real quorum: the sender gets an unknown outcome
                answer(None, OutcomeUnknown(str(error)))

        self._log.loop.create_task(run())


def settle(future: "asyncio.Future[Any]", result: object, error: BaseException | None) -> None:
    if future.done():
        return
    if error is not None:
        future.set_exception(error)
    else:
        future.set_result(result)


def no_process() -> Any:
    from contextvars import Context  # noqa: PLC0415 - the context of no process

    return Context()
