"""Follows each damaged replica of this broker until it is whole again (S18). It is the driver of `core.py`."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Final, Literal
from uuid import UUID

from broker.calls.broker_calls import BrokerCalls
from broker.configuration.dynamic_config import DynamicConfig
from broker.controller.damage_reports import DamageReports
from broker.disks.log_directories import LogDirectories
from broker.event_log import logger
from broker.handovers.unfit_handover import UnfitHandover
from broker.health.conditions import Condition, Finding
from broker.node_context import NodeContext
from broker.reconciler import Reconciler
from broker.repair.core import Facts, Phase, Role, Step, following, next_step, verify
from broker.repair.damaged_replica import DamagedReplica
from broker.repair.donors import Donors, Responses
from broker.repair.findings import DiskHistory, damage_text, gap_finding, join_lost_files
from broker.repair.full_followers import FullFollowers
from broker.repair.gap_repair import GapRepair
from broker.repair.log_writes import LogWrites
from broker.repair.scrubber import Scrubber
from broker.repair.whole_copies import WholeCopies
from broker.replication.replica import Replica
from broker.replication.replica_context import LeadingReplica
from logstore.damage_repair import LogGap
from logstore.partition_log import PartitionLog
from metadata.broker_reports import NAMED_MAX, DamageReport
from metadata.delta import Delta
from metadata.image import Image, Partition
from runtime.background.backoff import Backoff, wait_for_event
from wire.errors import RefusedError

FIRST_PAUSE_S: Final = 0.1
LONGEST_PAUSE_S: Final = 10.0
GAPS_NAMED_MAX: Final = 3
REPAIRS_MAX: Final = 2
"""How many gaps are repaired at a time, which limits the memory for their batches."""


class Repairs:
    """Runs one task for each damaged replica."""

    def __init__(
        self,
        node: NodeContext,
        calls: BrokerCalls,
        *,
        directories: LogDirectories,
        reconciler: Reconciler,
        reports: DamageReports,
        unfit: UnfitHandover,
        config: DynamicConfig,
    ) -> None:
        self.damaged: dict[PartitionLog, DamagedReplica] = {}
        self.history = DiskHistory(node)
        self.scrubber = Scrubber(node, directories, config, self.history)
        self.writes = LogWrites(node, directories)
        self.donors = Donors(node, calls, reconciler, self.writes)
        self._copies = WholeCopies(node, calls, reconciler, self.scrubber)
        self.full_followers = FullFollowers(node, calls, reconciler, self._copies, directories.space)
        self._node = node
        self._directories = directories
        self._reconciler = reconciler
        self._reports = reports
        self._unfit = unfit
        self._repairing = asyncio.Semaphore(REPAIRS_MAX)
        self._opened_damaged: list[PartitionLog] = []

    def on_opened(self) -> None:
        """Note the logs that the start has found damaged, so that they are reported before they have replicas."""
        self._opened_damaged = [log for log in self._directories.logs() if log.damaged_from is not None]

    def on_image_change(self, _: Image, delta: Delta) -> None:
        for log, damaged in self.damaged.items():
            if delta.changed_brokers or log.partition in delta.changed_partitions.get(log.topic_id, ()):
                damaged.is_due.set()

    def on_damage(self, found: LeadingReplica) -> None:
        """Begin to repair a replica whose log has new damage, or was opened with some."""
        assert isinstance(found, Replica)
        if found.log not in self.damaged:
            logger().error("damage found", log=found.name, offset=found.log.damaged_from, path=found.log.disk.path)
            damaged = DamagedReplica(found)
            self.damaged[found.log] = damaged
            self._node.tasks.start(self._run(damaged), "repair")
        damaged = self.damaged[found.log]
        damaged.is_due.set()
        self._wake_readers(damaged)
        if self.step_of(damaged) is Step.REPORT:
            self._reports.report(found)

    def following(self, replica: Replica) -> Literal["follow", "wait", "copy"]:
        """Return what a damaged replica must do about its leader now."""
        damaged = self.damaged.get(replica.log)
        return "wait" if damaged is None else following(self._facts(damaged))

    def truncating_keys(self) -> list[tuple[UUID, int]]:
        """Return the partitions that this broker must not lead until an operator's truncation has ended."""
        return [log.key for log, damaged in self.damaged.items() if damaged.phase is Phase.TRUNCATING]

    def step_of(self, damaged: DamagedReplica) -> Step:
        """Return the step that follows the patches of the last attempt."""
        return next_step(self._facts(damaged))

    def _facts(self, damaged: DamagedReplica, *, has_untried_gap: bool = False) -> Facts:
        replica = damaged.replica
        log = damaged.replica.log
        own_id = self._node.broker_id
        if (state := self._node.image.partition(*log.key)) is None:
            return Facts(role="unassigned")
        responses = damaged.open_responses().values()
        is_sole = len(state.replicas) == 1
        electable_ids = {*state.in_sync_replicas, *state.eligible_leader_replicas}
        return Facts(
            role=_role_of(replica, state, own_id),
            phase=damaged.phase,
            is_sole=is_sole,
            is_last=electable_ids == {own_id},
            is_stopped=log.stopped_from is not None,
            is_reported=not is_sole and self._reports.is_processed(replica),
            is_worthless=not log.size_bytes or replica.must_be_copied,
            has_untried_gap=has_untried_gap,
            has_successor=not is_sole and bool(self._intact_followers(damaged)),
            has_holder=any(gap_responses.holder_ids for gap_responses in responses),
            has_exact_donor=not log.may_have_holes and any(gap_responses.can_refill for gap_responses in responses),
            has_silent_replica=any(gap_responses.awaited_ids for gap_responses in responses),
        )

    def verify(self) -> None:
        """Assert that the state of each damaged replica is consistent. The simulator calls this between events."""
        for damaged in self.damaged.values():
            if damaged.is_damaged:
                damaged.verify()
                verify(self._facts(damaged))

    def _wake_readers(self, damaged: DamagedReplica) -> None:
        replica = damaged.replica
        if replica.repair is not None and not replica.repair.done():
            replica.repair.set_result(None)
        is_repairing = replica.log in self.damaged and self._facts(damaged).keeps_role
        replica.repair = self._node.loop.create_future() if is_repairing else None

    async def _run(self, damaged: DamagedReplica) -> None:
        replica = damaged.replica
        log = damaged.replica.log
        backoff = Backoff(FIRST_PAUSE_S, LONGEST_PAUSE_S)
        while damaged.is_damaged:
            damaged.is_due.clear()
            await self.attempt(damaged)
            if damaged.is_damaged:
                await wait_for_event(damaged.is_due, backoff.take_s())
        del self.damaged[log]
        self._reports.forget(replica.key)
        self._wake_readers(damaged)
        self._reconciler.reconcile_soon([replica.key])

    async def attempt(self, damaged: DamagedReplica) -> None:
        """Try to repair each gap once, and then take the step for the damage that stays."""
        async with damaged.lock:
            await self._try_gaps(damaged)
            if not damaged.is_damaged:
                return
            self._keep_inner(damaged.replica.log)
            match self.step_of(damaged):
                case Step.REPORT:
                    self._reports.report(damaged.replica)
                case Step.HAND_OVER:
                    await self._unfit.leave_gap(damaged.replica, self._intact_followers(damaged))
                case Step.CHECK_LEADER:
                    is_copying = damaged.copying is not None and not damaged.copying.done()
                    if not is_copying:
                        damaged.copying = self._node.tasks.start(self._copy(damaged), "whole copy")
                case _:
                    pass  # the reconciler takes the step COPY, and the others only wait
            self._wake_readers(damaged)

    async def _try_gaps(self, damaged: DamagedReplica) -> None:
        """Take the steps that write into the log, until each inner gap that stays was tried."""
        log = damaged.replica.log
        tried = set[LogGap]()
        while damaged.is_damaged and not self._reconciler.is_doubted(log.key):
            untried = [gap for gap in log.inner_gaps if gap not in tried]
            step = next_step(self._facts(damaged, has_untried_gap=bool(untried)))
            if step is Step.PATCH:
                gap = untried[0]
                tried.add(gap)
                damaged.responses[gap] = await self._patch(log, gap)
            elif step is Step.REFILL:
                gap = next(gap for gap, responses in damaged.open_responses().items() if responses.can_refill)
                with _postponing(log, gap, damaged.responses[gap]):
                    await self.refill(log, gap, self._other_ids(log))
            else:
                break
            self._wake_readers(damaged)
        damaged.responses = {gap: responses for gap, responses in damaged.open_responses().items() if gap in tried}

    async def _patch(self, log: PartitionLog, gap: LogGap) -> Responses:
        repair = GapRepair(log, gap, self.donors, self.writes, self.history)
        donor_ids = self._other_ids(log)
        responses = repair.responses
        with _postponing(log, gap, responses):
            async with self._repairing:
                await repair.run(donor_ids)
        unasked_ids = set(self._other_ids(log)) - set(donor_ids)
        responses.awaited_ids.update(unasked_ids)
        uploaded = self._node.image.remote.partition(*log.key)
        responses.is_uploaded = log.config.is_tiered and gap.next_offset <= uploaded.next_offset
        # A replica that has lacked the batches and is down now has not got them since.
        is_conclusive = responses.is_lost or bool(responses.holder_ids)
        if repair.is_open and is_conclusive:
            log.note_lost(gap, is_lost=responses.is_lost)
        return responses

    async def refill(self, log: PartitionLog, gap: LogGap, donor_ids: list[int]) -> None:
        """Write a gap's segment again with what these replicas have. Raises RefusedError or OSError."""
        ask = partial(self.donors.next_batches, log, gap, donor_ids=donor_ids, responses=Responses())
        await self.writes.refill(log, gap, ask)
        self.history.note_repair(log)

    def _keep_inner(self, log: PartitionLog) -> None:
        """Store a recovery point beyond the gaps, or else the start after a crash would stop the log."""
        if log.stopped_from is not None:
            return
        if log.compaction.written_point.offset < log.gaps[-1].next_offset:
            log.sync_again()
            self._directories.checkpoint([log.key])

    async def _copy(self, damaged: DamagedReplica) -> None:
        had_inner_gaps = damaged.replica.log.stopped_from is None
        was_emptied = await self._copies.begin(damaged)
        if was_emptied and had_inner_gaps:
            self.history.note_repair(damaged.replica.log)

    def _other_ids(self, log: PartitionLog) -> list[int]:
        """Return the other assigned replicas, including those that join or leave. The in-sync replicas come first."""
        state = self._node.image.partition(*log.key)
        if state is None:
            return []
        ordered = dict.fromkeys((*state.in_sync_replicas, *state.replicas))
        return [broker_id for broker_id in ordered if broker_id != self._node.broker_id]

    def _intact_followers(self, damaged: DamagedReplica) -> list[int]:
        state = self._node.image.partition(*damaged.replica.key)
        if state is None:
            return []
        unfit_ids = {self._node.broker_id}
        for responses in damaged.responses.values():
            unfit_ids.update(responses.damaged_ids, responses.awaited_ids)
        return [broker_id for broker_id in state.in_sync_replicas if broker_id not in unfit_ids]

    # ---- for heartbeats and health

    def _damaged_logs(self) -> list[PartitionLog]:
        logs = dict.fromkeys((*self._opened_damaged, *self.damaged))
        return [log for log in logs if not log.is_closed and log.damaged_from is not None]

    def _needs_donors(self, log: PartitionLog) -> bool:
        """Return whether the other replicas may be needed to repair this log, so that no reassignment removes them.

        No replica can fill the gap that has stopped the log of an unclean leader. The operator ends that damage by
        making this replica the only one, so that reassignment must not wait.
        """
        if not log.retained_gaps:
            return False
        state = self._node.image.partition(*log.key)
        own_id = self._node.broker_id
        leads_alone = state is not None and state.leader == own_id and len(state.in_sync_replicas) == 1
        is_stopped_at_first_damage = log.stopped_from == log.damaged_from
        return not (leads_alone and is_stopped_at_first_damage)

    def report(self) -> DamageReport | None:
        if not (self.damaged or self._opened_damaged or self.history.has_entries):
            return None
        keys = tuple(log.key for log in self._damaged_logs() if self._needs_donors(log))
        paths = tuple(self.history.failures())
        if not keys and not paths:
            return None
        return DamageReport(broker_id=self._node.broker_id, partitions=keys[:NAMED_MAX], failing_paths=paths)

    def findings(self) -> Iterator[Finding]:
        yield from self.scrubber.findings()
        if not (self.damaged or self._opened_damaged or self.history.has_entries):
            return
        node_id = self._node.broker_id
        for log in self._damaged_logs():
            if self._directories.existing_log(log.key) is not log:
                continue
            yield Finding(Condition.LOG_DAMAGED, damage_text(log, node_id=node_id))
            if (damaged := self.damaged.get(log)) is not None:
                yield from self._gap_findings(damaged)
        yield from self.history.findings()

    def _gap_findings(self, damaged: DamagedReplica) -> Iterator[Finding]:
        log = damaged.replica.log
        is_stuck = damaged.replica.is_leader and not self._intact_followers(damaged)
        open_responses = damaged.open_responses()
        responses_by_offset = {gap.offset: responses for gap, responses in open_responses.items()}
        gaps = join_lost_files(list(open_responses), set(log.lost_gaps))
        for gap in gaps[:GAPS_NAMED_MAX]:
            responses = responses_by_offset[gap.offset]
            finding = gap_finding(log, gap, responses, node_id=self._node.broker_id, is_stuck=is_stuck)
            if finding is not None:
                yield finding


def _role_of(replica: Replica, state: Partition, own_id: int) -> Role:
    if replica.is_leader:
        return "leader"
    has_other_leader = state.leader not in (-1, own_id)
    return "follower" if has_other_leader else "leaderless"


@contextmanager
def _postponing(log: PartitionLog, gap: LogGap, responses: Responses) -> Iterator[None]:
    """Note why the block could not write a repair, which the next attempt retries."""
    try:
        yield
    except (RefusedError, OSError) as error:
        logger().warning("repair postponed", log=log.name, offset=gap.offset, reason=str(error))
        responses.failure = error.message if isinstance(error, RefusedError) else str(error)
