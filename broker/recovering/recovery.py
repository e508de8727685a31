"""Carries out `kraft quorum recover`, and answers the questions of `broker/peer_questions.py` (S22).

Any node takes the command, registered or not. It passes the command to the controller, or to `lost_majority.py` if
there is no controller. The controller asks all connected nodes for their logs, and commits the plan of
`recovery_plan.py`. An interrupted recovery can be repeated, because the controller accepts no other change until the
recovery's last command is committed.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

from broker import peer_questions
from broker.access.changes import audited
from broker.controller.active_controller import ActiveController
from broker.controller.registration import Registration
from broker.disks.log_directories import LogDirectories
from broker.errors import OutcomeUnknownError
from broker.event_log import logger
from broker.node_context import NodeContext
from broker.peer_questions import (
    AskPlacement,
    BeginGeneration,
    IdentifyBatch,
    LeaderBatch,
    ListLogs,
    ListStanding,
    PlacementReply,
    Question,
    Reply,
    RunRecovery,
    ask,
)
from broker.recovering.lost_majority import LostMajority
from broker.replication.log_comparison import batch_at
from kraft.errors import NotLeader, OutcomeUnknown, PeerUnavailable
from logstore.partition_log import PartitionLog
from metadata import features
from metadata.answers import OutcomeUnknownAnswer, Refused
from metadata.deciding.recovery_plan import LogEnd, NodeLogs, RecoveryReport, plan_recovery
from wire.errors import NEEDS_OPERATOR, ErrorCode, RefusedError
from wire.identifiers import NO_EPOCH

LIST_TIMEOUT_S: Final = 10.0


class Recovery:
    """This node's part in recoveries: it starts them, and answers other nodes' questions. Use it on the node's loop."""

    def __init__(
        self,
        node: NodeContext,
        controller: ActiveController,
        *,
        directories: LogDirectories,
        registration: Callable[[], Registration | None],
        stop_leading: Callable[[], None],
    ) -> None:
        """`registration` returns None until the log directories are open."""
        self._stop_leading = stop_leading
        self._lost_majority = LostMajority(
            node.quorum,
            node_id=node.broker_id,
            list_logs=self._logs_of,
            new_id=node.machine.new_id,
            on_recovered=node.fail,
        )
        self._quorum = node.quorum
        self._controller = controller
        self._broker_id = node.broker_id
        self._node = node
        self._directories = directories
        self._registration = registration

    async def recover(self, *, lost: Sequence[int] | None, dry_run: bool, timeout_s: float) -> RecoveryReport:
        """Let the cluster go on with its older metadata, or without the nodes in `lost`, and return the report.

        A recovery from a lost majority must name the lost nodes, except in a dry run. Raise RefusedError with
        NEEDS_OPERATOR if the cluster needs no recovery or `lost` is wrong, and with BROKER_NOT_AVAILABLE for any
        other refusal. Raise OutcomeUnknownError if the recovery may be incomplete.
        """
        named = None if lost is None and dry_run else tuple(lost or ())
        with audited(None if dry_run else {"change": "recover the quorum", "lost": named}):
            question = RunRecovery(dry_run=dry_run, lost=named)
            if (node_id := self._followed_leader_id()) is None:
                node_id = await self._lost_majority.best_survivor()
                question = BeginGeneration(dry_run=dry_run, lost=named)
            try:
                return await ask(self._quorum, node_id, question, RecoveryReport, timeout_s=timeout_s)
            except PeerUnavailable as error:
                raise _no_controller(str(error)) from None
            except OutcomeUnknown as error:
                message = f"the recovery may not be complete: {error}; repeat the command"
                raise OutcomeUnknownError(ErrorCode.REQUEST_TIMED_OUT, message) from None

    def _followed_leader_id(self) -> int | None:
        """Return the quorum's leader, or None if there is none or this node is not connected to a majority of voters.

        A leader that has just lost its majority does not know that yet, and must not be asked to recover.
        """
        quorum = self._quorum
        if quorum.leader_id is None:
            return quorum.foreign_leader_id
        voters = quorum.status().voter_ids
        running = {self._broker_id, *quorum.connected_ids}
        return quorum.leader_id if 2 * len(running.intersection(voters)) > len(voters) else None

    async def answer_peer(self, node_id: int, payload: bytes) -> bytes:
        """Answer a question of another node, or pass its request to the controller."""
        if not payload.startswith(peer_questions.FORMAT):
            return await self._controller.answer_peer(node_id, payload)
        try:
            reply = await self._reply_to(peer_questions.decode_question(payload))
        except RefusedError as refused:
            reply = Refused.of(refused, index=0)
        except (NotLeader, OutcomeUnknown, PeerUnavailable) as error:
            reply = OutcomeUnknownAnswer(index=0, message=str(error))
        return peer_questions.encode(reply)

    async def _reply_to(self, question: Question) -> Reply:
        match question:
            case ListLogs():
                return self._own_logs(stops_leading=question.stops_leading)
            case AskPlacement():
                return self._placement(adopts=question.adopts)
            case ListStanding():
                return await self._quorum.standing()
            case IdentifyBatch():
                return self._leader_batch(question)
            case BeginGeneration():
                return await self._lost_majority.begin_generation(question)
            case RunRecovery():
                return self._earlier_recovery(question.lost) or await self._run(question)

    def _placement(self, *, adopts: bool) -> PlacementReply:
        reply = PlacementReply(placement=self._node.location.placement)
        if adopts:
            try:
                self._node.location.adopt()
            except OSError as error:  # the location holds until the node stops, so that uploads can free a full disk
                logger().warning("place of the directory not recorded", reason=str(error))
        return reply

    def _own_logs(self, *, stops_leading: bool) -> NodeLogs:
        if (registration := self._registration()) is None:
            raise _no_controller(f"node {self._broker_id} is still opening its log directories: try again soon")
        if stops_leading:
            self._stop_leading()
        logs = tuple(
            LogEnd(
                topic_id=log.topic_id,
                topic_name=log.topic_name,
                partition=log.partition,
                is_intact=log.stopped_from is None,
                last_epoch=_last_epoch(log),
                end_offset=log.log_end_offset,
                size_bytes=log.size_bytes,
                has_gaps=bool(log.retained_gaps)
                and self._node.image.cluster_metadata_version >= features.DAMAGE_REPAIR,
            )
            for log in self._directories.logs()
            if not self._directories.is_offline(*log.key)
        )
        return NodeLogs(registration=registration.request(), logs=logs)

    def _leader_batch(self, question: IdentifyBatch) -> LeaderBatch:
        replica = self._node.replica(question.topic_id, question.partition)
        if not replica.is_leader:
            raise RefusedError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"broker {self._broker_id} does not lead this log")
        log = replica.log
        offset = question.offset
        aborted: list[int] = []
        still_open: list[int] = []
        if question.with_transactions:
            aborted = [first for _, first in log.aborted_transactions(offset, offset + 1) if first < offset]
            still_open = [
                transaction.first_offset for transaction in log.open_transactions() if transaction.first_offset < offset
            ]
        return LeaderBatch(
            log_start_offset=log.log_start_offset,
            batch=batch_at(log, offset),
            uncommitted_offsets=(*aborted, *still_open),
            open_offsets=tuple(still_open),
            basis_end_offset=log.basis.end_offset,
        )

    def _earlier_recovery(self, lost: Sequence[int] | None) -> RecoveryReport | None:
        """Return a report that says "already done" if exactly the nodes `lost` are marked as lost, and else None.

        An operator can so repeat the command after it has succeeded.
        """
        brokers = self._node.image.brokers
        silent = tuple(sorted(broker.broker_id for broker in brokers.values() if broker.mark == "lost"))
        if not lost or set(lost) != set(silent):
            return None
        return RecoveryReport(
            node_ids=tuple(sorted(brokers.keys() - silent)),
            silent_node_ids=silent,
            partitions_count=0,
            partitions_without_log_count=0,
            unknown_topics_count=0,
            unknown_topics=(),
            generation=self._quorum.status().generation,
            was_done=True,
        )

    async def _run(self, question: RunRecovery) -> RecoveryReport:
        self._controller.check_held()
        node_ids = sorted({self._broker_id, *self._quorum.connected_ids})
        if living := set(node_ids).intersection(question.lost or ()):
            reason = f"nothing was recovered: node {min(living)} is not lost, it responds; leave --lost out"
            raise RefusedError(NEEDS_OPERATOR, reason)
        nodes = await asyncio.gather(*map(self._logs_of, node_ids))
        plan = plan_recovery(self._node.image, nodes)
        if not question.dry_run:
            await self._controller.recover(plan)
            logger().warning("cluster recovered from older metadata", nodes=node_ids)
        return plan.report

    async def _logs_of(self, node_id: int, stops_leading: bool = False) -> NodeLogs:  # noqa: FBT001, FBT002 - a callback
        try:
            question = ListLogs(stops_leading=stops_leading)
            return await ask(self._quorum, node_id, question, NodeLogs, timeout_s=LIST_TIMEOUT_S)
        except (PeerUnavailable, OutcomeUnknown) as error:
            raise _no_controller(f"node {node_id} does not list its logs ({error}): try again, or stop it") from None


def _last_epoch(log: PartitionLog) -> int:
    """Return the latest leader epoch of the log, or -1. It is known even if retention has deleted all records."""
    latest = log.leader_epochs.latest
    return NO_EPOCH if latest is None else latest


def _no_controller(reason: str) -> RefusedError:
    return RefusedError(ErrorCode.BROKER_NOT_AVAILABLE, f"nothing was changed: {reason}")
