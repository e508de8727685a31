"""What this broker does for transactions as the leader of partitions and as the coordinator of groups.

It verifies that records and offsets belong to an ongoing transaction, and writes the markers that end the transaction.
All markers of a leader pass through this module, so that the verifications in flight notice them.
"""

import asyncio
import math
from collections import OrderedDict
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple
from uuid import UUID
from weakref import WeakValueDictionary

from broker.calls.broker_calls import BrokerCalls
from broker.clock import Clock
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
from broker.transactions.host import RETRIABLE, TransactionHost
from broker.transactions.transaction import TransactionPartition
from broker.transactions.verification import Guard, Verification, check_verified
from wire.errors import ErrorCode, RefusedError
from wire.identifiers import NO_EPOCH

MARKERS_AT_ONCE: Final = 100
LIFETIME_MS: Final = 60_000
"""How long a sequence is remembered. By then all batches that were in flight behind a refused batch have arrived."""
REMEMBERED_MAX: Final = 100_000
"""The most sequences that are remembered. Beyond that, a batch that may follow a forgotten one is refused once."""

_Key = tuple[UUID, int, int]
"""Identifies one producer in one partition: the topic id, the partition and the producer id."""


class _First(NamedTuple):
    epoch: int
    sequence: int
    seen_ms: float


class FirstSequences:
    """Keeps a producer's later batches from overtaking the first batch of its transaction in a partition.

    A leader refuses the first batch if it cannot verify the transaction, and the verification may then succeed for the
    second batch. What follows depends on the log. A log that may have forgotten the producer accepts the second batch
    with any sequence. librdkafka takes this as an acknowledgement of both batches, and commits without the first batch
    (T1). Any other log answers OUT_OF_ORDER_SEQUENCE_NUMBER, at which librdkafka gives up the transaction. Kafka's
    VerificationStateEntry has the same purpose as this module.

    Remembers the sequence with which each producer has tried to begin its transaction in a partition.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._first: OrderedDict[_Key, _First] = OrderedDict()
        """The first sequence of each producer in each partition. The entries that were seen longest ago come first."""
        self._incomplete_until_ms = -math.inf
        """Until when `_first` may lack a sequence that still matters, because it was full."""

    def check(self, replica: Replica, producer: Producer, sequence: int, *, raises_epochs: bool) -> None:
        """Raise RefusedError if a batch would overtake the first batch of its transaction in this partition.

        Call this before any other check of the batch, so that a first batch is noted even if it is then refused.
        `raises_epochs` says that each transaction of the producer has a new epoch, and so begins with sequence 0
        (KIP-890).
        """
        if replica.log.has_open_transaction(*producer):
            return
        state = replica.log.known_producers()
        accepts_any = state.accepts_any_sequence(*producer)
        if raises_epochs:
            if accepts_any and sequence > 0:
                raise _overtaking_error(ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, sequence, 0)
            return
        # A log without batches of the producer lets it begin with any batch that it repeats (`ProducerState.invite`).
        accepts_any = accepts_any or state.lacks_batches_of(*producer)
        now_ms = self._clock.monotonic_ms()
        key = (*replica.key, producer.producer_id)
        self._forget_old(now_ms)
        is_due = not accepts_any and state.expects(*producer, sequence)
        first = self._first.get(key)
        if not is_due and first is not None and first.epoch == producer.epoch and first.sequence < sequence:
            # The code is NOT_ENOUGH_REPLICAS because every client retries after it.
            raise _overtaking_error(ErrorCode.NOT_ENOUGH_REPLICAS, sequence, first.sequence)
        if is_due or accepts_any:
            self._first[key] = _First(producer.epoch, sequence, now_ms)
            self._first.move_to_end(key)
        is_unknown = first is None or first.epoch != producer.epoch
        if accepts_any and is_unknown and sequence > 0 and now_ms <= self._incomplete_until_ms:
            # The producer retries its batches in order, so its real first batch comes next, be it this one or not.
            raise RefusedError(
                ErrorCode.NOT_ENOUGH_REPLICAS,
                f"base_sequence {sequence} was not written, since too many transactions begin at once: retry",
            )

    def on_marker(self, replica: Replica, producer_id: int) -> None:
        """Forget the producer's first sequence in this partition, because a marker has ended its transaction."""
        self._first.pop((*replica.key, producer_id), None)

    def _forget_old(self, now_ms: float) -> None:
        known = self._first
        while known and (len(known) >= REMEMBERED_MAX or now_ms - next(iter(known.values())).seen_ms > LIFETIME_MS):
            self._incomplete_until_ms = known.popitem(last=False)[1].seen_ms + LIFETIME_MS


def _overtaking_error(code: ErrorCode, sequence: int, first_sequence: int) -> RefusedError:
    return RefusedError(
        code, f"base_sequence {sequence} was not written, since the log lacks {first_sequence}: send them in order"
    )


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
        for replica, verification in found.items():
            # A mirrored topic keeps the offsets of its source, and the transaction's marker would take one of them.
            if replica.log.config.mirror_source:
                verification.refusal = read_only_error(replica.topic)
            elif replica.is_isolated:
                verification.refusal = replica.isolated_error()
            else:
                named[TransactionPartition(replica.topic, replica.partition, replica.key[0])] = verification
        if not named:
            return found
        try:
            membership = await self._transactions.call_coordinator(
                transactional_id, AddPartitions(transactional_id, producer, tuple(named), verify_only=not adds)
            )
        except (RefusedError, OutcomeUnknownError) as error:
            code = ErrorCode.INVALID_PRODUCER_EPOCH if error.code is ErrorCode.PRODUCER_FENCED else error.code
            for verification in named.values():
                verification.refusal = RefusedError(code, f"the transaction is not verified: {error.message}")
            return found
        for verification in found.values():
            verification.coordinator_epoch = membership.coordinator_epoch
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

        `precondition` is called in the same loop iteration as the write, and may raise to prevent the write. This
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
