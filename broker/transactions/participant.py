"""What this broker does for transactions as the leader of partitions and as the coordinator of groups.

It verifies that records and offsets belong to an ongoing transaction, and writes the markers that end the transaction.
All markers of a leader pass through this module, so that the verifications in flight notice them.
"""

import asyncio
from collections.abc import Callable, Iterable
from typing import Final
from weakref import WeakValueDictionary

from broker.calls.broker_calls import BrokerCalls
from broker.errors import OutcomeUnknownError, read_only_error
from broker.groups.host import OFFSETS_TOPIC, GroupHost
from broker.groups.offsets import ChangeResult, Codes, OffsetsToCommit
from broker.node_context import NodeContext
from broker.now_or_later import NowOrLater, result_of
from broker.producer import Producer
from broker.purgatory import Completion, WaitEnd
from broker.replication.replica import Replica
from broker.steps import runs
from broker.transactions.calls import REPLICAS_WAIT_MS, AddPartitions, MarkedPartition, WriteMarkers
from broker.transactions.first_sequences import FirstSequences
from broker.transactions.host import RETRIABLE, TransactionHost
from broker.transactions.transaction import TransactionPartition
from broker.transactions.verification import Guard, Verification, check_verified
from metadata.versions import check_transactions
from wire.errors import ErrorCode, RefusedError
from wire.identifiers import NO_EPOCH

MARKERS_AT_ONCE: Final = 100


class Participant:
    """Verifies transactional writes with their coordinator, and appends markers. Use it on the node's loop only."""

    def __init__(self, node: NodeContext, transactions: TransactionHost, groups: GroupHost, calls: BrokerCalls) -> None:
        self.first_sequences = FirstSequences(node.clock)
        self._node = node
        self._transactions = transactions
        self._groups = groups
        self._guards: WeakValueDictionary[tuple[Replica, int], Guard] = WeakValueDictionary()
        """The guard for each replica and producer id. A guard disappears when no verification refers to it any more."""
        calls.incoming.serve(WriteMarkers, self.write_markers)

    # ---- records and offsets

    async def verify(
        self, transactional_id: str, producer: Producer, replicas: Iterable[Replica], *, adds: bool
    ) -> dict[Replica, Verification]:
        """Ask the coordinator whether the transaction has these partitions, or with `adds` have it add them.

        A refusal is stored in the result instead of being raised. Pass the result to `check_verified` right before the
        append. That function raises INVALID_PRODUCER_EPOCH, INVALID_PRODUCER_ID_MAPPING, TRANSACTION_ABORTABLE (the
        partition was not added), POLICY_VIOLATION, UNSUPPORTED_VERSION, NOT_LEADER_OR_FOLLOWER or one of
        `host.RETRIABLE`.
        """
        found = {
            replica: Verification(replica, producer, self._guards.setdefault((replica, producer.producer_id), Guard()))
            for replica in replicas
        }
        named: dict[TransactionPartition, Verification] = {}
        for replica, one in found.items():
            # A mirrored topic keeps the offsets of its source, and the transaction's marker would take one of them.
            if replica.log.config.mirror_source:
                one.refusal = read_only_error(replica.topic)
            elif replica.is_cut_off:
                one.refusal = replica.cut_off_error()
            else:
                named[TransactionPartition(replica.topic, replica.partition, replica.key[0])] = one
        if not named:
            return found
        try:
            check_transactions(self._node.image)
            membership = await self._transactions.call_coordinator(
                transactional_id, AddPartitions(transactional_id, producer, tuple(named), verify_only=not adds)
            )
        except (RefusedError, OutcomeUnknownError) as error:
            code = ErrorCode.INVALID_PRODUCER_EPOCH if error.code is ErrorCode.PRODUCER_FENCED else error.code
            for one in named.values():
                one.refusal = RefusedError(code, f"the transaction is not verified: {error.message}")
            return found
        for one in found.values():
            one.coordinator_epoch = membership.coordinator_epoch
        for partition in membership.missing:
            named[partition].refusal = RefusedError(
                ErrorCode.TRANSACTION_ABORTABLE,
                f"{partition.topic}-{partition.partition} was not added to a transaction of {transactional_id!r}",
            )
        return found

    async def commit_offsets(
        self,
        transactional_id: str,
        producer: Producer,
        commit: OffsetsToCommit,
        *,
        adds: bool,
        precondition: Callable[[], None] = lambda: None,
    ) -> Codes:
        """Write offsets of a group that this broker coordinates. They take effect when the transaction commits (T5).

        `precondition` is called in the same turn of the loop as the write, and may raise to prevent the write. This
        method raises the errors of `GroupHost.shard` and `check_verified`. While the transaction's coordinator can't be
        asked, the error is COORDINATOR_LOAD_IN_PROGRESS.
        """
        replica = self._groups.shard(commit.group_id).replica
        verifications = {}
        if not replica.log.has_open_transaction(*producer):
            verifications = await self.verify(transactional_id, producer, [replica], adds=adds)
        # Look the shard up again, because this broker may have lost the group during the verification.
        replica = self._groups.shard(commit.group_id).replica
        try:
            check_verified(replica, producer, verifications)
        except RefusedError as refused:
            # Every client retries after COORDINATOR_LOAD_IN_PROGRESS, and does not look for another group coordinator.
            if refused.code in RETRIABLE:
                raise RefusedError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, refused.message) from None
            raise
        precondition()
        codes: ChangeResult = await result_of(self._groups.commit(commit, producer))
        return dict.fromkeys(commit.offsets, codes) if isinstance(codes, ErrorCode) else codes

    # ---- markers

    async def write_markers(self, asked: WriteMarkers) -> list[int]:
        """Append the marker to each partition, wait until all are committed, and return each partition's error code.

        A partition whose leader epoch is given as -1 gets the marker in any leader epoch.
        """
        check_transactions(self._node.image)
        outcomes: list[ErrorCode | asyncio.Future[ErrorCode]] = []
        for partitions in runs(asked.partitions, MARKERS_AT_ONCE):
            if outcomes:
                await asyncio.sleep(0)
            outcomes += [self._write_marker(asked, partition) for partition in partitions]
        return [await result_of(outcome) for outcome in outcomes]

    def _write_marker(self, asked: WriteMarkers, partition: MarkedPartition) -> NowOrLater[ErrorCode]:
        marker = asked.marker
        try:
            replica = self._node.replica(partition.topic_id, partition.partition)
            if not replica.is_leader or partition.leader_epoch not in (NO_EPOCH, replica.leader_epoch):
                return ErrorCode.NOT_LEADER_OR_FOLLOWER
            owner = self._groups.shard_at(partition.partition) if replica.topic == OFFSETS_TOPIC else replica
            offset = owner.append_marker(marker, bumps_epoch=asked.raised_epoch).last_offset
        except (RefusedError, OutcomeUnknownError) as error:
            return error.code
        self.first_sequences.on_marker(replica, marker.producer_id)
        # A batch that was verified before this marker must not be appended after it. If the marker has raised the
        # epoch, the log itself refuses such a batch.
        if not asked.raised_epoch:
            self._void_verifications(replica, marker.producer_id)
        return ErrorCode.NONE if replica.high_watermark > offset else self._when_committed(replica, offset)

    def _void_verifications(self, replica: Replica, producer_id: int) -> None:
        if (guard := self._guards.pop((replica, producer_id), None)) is not None:
            guard.has_seen_marker = True

    def _when_committed(self, replica: Replica, offset: int) -> asyncio.Future[ErrorCode]:
        future: asyncio.Future[ErrorCode] = self._node.loop.create_future()

        def complete(completion: Completion) -> None:
            if future.done():
                return
            if isinstance(completion, WaitEnd):
                future.set_result(ErrorCode.NONE if completion is WaitEnd.REACHED else ErrorCode.REQUEST_TIMED_OUT)
            else:
                future.set_result(ErrorCode.NOT_LEADER_OR_FOLLOWER)

        self._node.purgatory.wait(replica.safe_key, offset + 1, timeout_ms=REPLICAS_WAIT_MS, complete=complete)
        return future
