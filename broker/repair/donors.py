"""Asks the other replicas of a partition for the batches of a gap, and responds to their requests (S18).

A replica is a donor in any role, and even if it is damaged elsewhere. For each batch it *has* it, *lacks* it, or its
response is *unknown*. Batches count as lost only if all assigned replicas lack them, because readers then skip them.
"""

from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import Final
from uuid import UUID

from msgspec import Struct

from broker.calls.broker_calls import TIMEOUT_S, BrokerCalls
from broker.calls.messages import BrokerCall
from broker.calls.polled_work import PolledWork
from broker.errors import OutcomeUnknownError
from broker.node_context import NodeContext
from broker.reconciler import Reconciler
from broker.repair.log_writes import LogWrites
from broker.replication.replica import Replica
from logstore.damage_repair import LogGap, intact_batches, kept_files, own_batches
from logstore.log_answers import DamagedRangeError
from logstore.partition_log import PartitionLog
from logstore.set_aside import SegmentFile
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import RecordBatch

READ_BYTES: Final = 256 << 10
RUN_BYTES_MAX: Final = 16 << 20
"""The size at which a run of batches ends. A log with holes needs one run for its whole gap."""
MISSES_MAX: Final = 1_000
SLOW_BYTES_PER_S: Final = 64 << 10


class Donation(Struct, frozen=True):
    """What a replica has of the offsets up to `next_offset`. `data` is None if it lacks them.

    It is empty if the replica has another version of them, such as a hole from compaction.
    """

    data: bytes | None
    next_offset: int
    is_damaged: bool


class ReadBatches(BrokerCall[Donation | None], frozen=True):
    """Asks a replica for its batches from `offset` on. A refusal means that it does not know, and None to ask again."""

    topic_id: UUID
    partition: int
    offset: int
    next_offset: int
    leader_epoch: int | None
    """The epoch that `offset` has in the asking log."""


@dataclass
class Responses:
    """What the other replicas have said about one gap."""

    awaited_ids: set[int] = field(default_factory=set)
    holder_ids: set[int] = field(default_factory=set)
    """The replicas that have some of the batches, or another version of them."""
    donor_ids: set[int] = field(default_factory=set)
    """The holders whose version is of this log's history (S4), although it may not fit in place."""
    damaged_ids: set[int] = field(default_factory=set)
    failure: str = ""
    """Why this node could not write the repair, if that was so."""
    is_uploaded: bool = False
    """Whether remote storage has the gap's records. It is no donor, but they are not lost."""

    @property
    def can_refill(self) -> bool:
        return bool(self.donor_ids) and not self.failure

    @property
    def is_lost(self) -> bool:
        return not (self.awaited_ids or self.holder_ids or self.is_uploaded or self.failure)


class Donors:
    """Both sides of `ReadBatches`."""

    def __init__(self, node: NodeContext, calls: BrokerCalls, reconciler: Reconciler, writes: LogWrites) -> None:
        self._node = node
        self._calls = calls
        self._reconciler = reconciler
        self._in_thread = writes.in_thread
        self._searches = PolledWork[tuple[bytes | None, int] | OSError](node.tasks, "search of a kept log")
        self._misses = deque[tuple[ReadBatches, SegmentFile]](maxlen=MISSES_MAX)
        """Searches that found nothing. A repair repeats its request, and must not make a segment be read each time."""
        calls.incoming.serve(ReadBatches, self._read_batches)

    async def next_run(
        self, log: PartitionLog, gap: LogGap, offset: int, donor_ids: list[int], responses: Responses
    ) -> tuple[bytes, int]:
        """Return the gap's batches from `offset` up to the first that nobody supplies, and where the next run begins.

        The replicas' gaps may overlap, so each batch comes from the first of `donor_ids` that has it.
        """
        run = bytearray()
        while offset < gap.next_offset and len(run) < RUN_BYTES_MAX:
            batches, offset = await self.next_batches(log, gap, offset, donor_ids, responses)
            if not batches:
                break
            for batch in batches:
                run += batch.buffer
        return bytes(run), offset

    async def next_batches(
        self, log: PartitionLog, gap: LogGap, offset: int, donor_ids: list[int], responses: Responses
    ) -> tuple[list[RecordBatch] | None, int]:
        """Return some of the gap's batches from `offset` on, and the offset at which to continue.

        The list is empty if compaction has removed the records up to there, and None if no donor has them.
        """
        lacked_until = gap.next_offset
        has_hole = False
        for donor_id in donor_ids:
            if (donation := await self._ask(donor_id, log, gap, offset, responses)) is None:
                continue
            batches = own_batches(log, donation.data or b"")
            if batches and batches[0].base_offset >= gap.offset:
                responses.donor_ids.add(donor_id)
                return batches, donation.next_offset
            if donation.data == b"" and log.may_have_holes:
                responses.donor_ids.add(donor_id)
                has_hole = True
            lacked_until = min(lacked_until, donation.next_offset)
        if has_hole:
            return [], lacked_until
        return None, lacked_until

    async def _ask(
        self, donor_id: int, log: PartitionLog, gap: LogGap, offset: int, responses: Responses
    ) -> Donation | None:
        """Return a donor's response, or None if it is unknown. Note either in `responses`."""
        broker = self._node.image.brokers.get(donor_id)
        is_running = broker is not None and not broker.fenced
        was_silent = donor_id in responses.awaited_ids
        if not is_running or was_silent:
            responses.awaited_ids.add(donor_id)
            return None
        size_bytes = min(gap.size_bytes or RUN_BYTES_MAX, log.config.max_message_bytes)  # a lost file has no size
        timeout_s = TIMEOUT_S + size_bytes / SLOW_BYTES_PER_S
        try:
            call = ReadBatches(*log.key, offset, gap.next_offset, log.leader_epochs.epoch_for(offset))
            while (donation := await self._calls.call(donor_id, call, timeout_s=timeout_s)) is None:
                pass  # each call waits for some time
        except (RefusedError, OutcomeUnknownError):
            responses.awaited_ids.add(donor_id)
            return None
        if donation.data is not None:
            responses.holder_ids.add(donor_id)
        if donation.is_damaged:
            responses.damaged_ids.add(donor_id)
        return donation

    async def _read_batches(self, call: ReadBatches) -> Donation | None:
        replica = self._node.replica(call.topic_id, call.partition)
        log = replica.log
        if call.offset < log.log_start_offset:
            return _donation(log, data=None, next_offset=log.log_start_offset)
        if call.offset < log.log_end_offset:
            return await self._read_log(replica, call)
        kept = await self._searches.poll(call, partial(self._search_kept_logs, log, call))
        if kept is None:
            return None  # the search continues
        if isinstance(kept, OSError):
            raise RefusedError(ErrorCode.KAFKA_STORAGE_ERROR, f"the former log of {log.name} can't be read: {kept}")
        data, next_offset = kept
        return _donation(log, data=data, next_offset=next_offset)

    async def _read_log(self, replica: Replica, call: ReadBatches) -> Donation:
        """Respond to a call whose offset lies within the replica's log."""
        log = replica.log
        if self._reconciler.is_doubted(replica.key):
            raise RefusedError(ErrorCode.REPLICA_NOT_AVAILABLE, f"{log.name} may be of another history here")
        read = partial(log.read, call.offset, max_bytes=READ_BYTES, upper_offset=call.next_offset)
        try:
            found = await replica.read_when_cached(read)
            data = bytes(found.data)
        except DamagedRangeError as damaged:
            return _donation(log, data=None, next_offset=damaged.next_offset)
        except OSError as error:
            raise RefusedError(ErrorCode.KAFKA_STORAGE_ERROR, f"{log.name} can't be read: {error}") from None
        next_offset = found.next_offset if found.data else call.next_offset
        return _donation(log, data=data, next_offset=next_offset)

    async def _search_kept_logs(self, log: PartitionLog, call: ReadBatches) -> tuple[bytes | None, int] | OSError:
        """Return the `data` and `next_offset` of the response of an unfinished copy."""
        try:
            for file in await self._in_thread(partial(kept_files, log, call.offset)):
                if (call, file) in self._misses:
                    continue
                batches = intact_batches(log.disk.storage, file)
                found = list[RecordBatch]()
                while await self._in_thread(partial(_collect, batches, call, found)):
                    pass
                if found:
                    return b"".join(batch.buffer for batch in found), found[-1].next_offset
                self._misses.append((call, file))
        except OSError as error:
            return error
        return None, call.next_offset


def _donation(log: PartitionLog, *, data: bytes | None, next_offset: int) -> Donation:
    return Donation(data, next_offset, is_damaged=log.damaged_from is not None)


def _collect(batches: Iterator[RecordBatch], call: ReadBatches, found: list[RecordBatch]) -> bool:
    """Read about `READ_BYTES`, and add the batches that the call asks for to `found`. Return whether to search on."""
    read_bytes = 0
    for batch in batches:
        due_offset = found[-1].next_offset if found else call.offset
        if batch.base_offset > due_offset or batch.next_offset > call.next_offset:
            break
        if batch.base_offset == due_offset and batch.partition_leader_epoch == call.leader_epoch:
            found.append(batch)
        read_bytes += batch.size_bytes
        if read_bytes >= READ_BYTES:
            return not found
    return False
