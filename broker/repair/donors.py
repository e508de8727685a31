"""Asks the other replicas of a partition for the batches of a gap, and responds to their requests (S18).

A replica is a donor in any role, and even if it is damaged elsewhere. For each batch it *has* it, *lacks* it, or its
response is *unknown*. Batches count as lost only if all assigned replicas lack them, because readers then skip them.
"""

from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final
from uuid import UUID

from msgspec import Struct

from broker.calls.broker_calls import TIMEOUT_S, BrokerCalls
from broker.calls.messages import BrokerCall
from broker.errors import OutcomeUnknownError
from broker.node_context import NodeContext
from broker.reconciler import Reconciler
from logstore.log_answers import DamagedRangeError
from logstore.partition_log import PartitionLog
from logstore.repair.patch import Gap, own_batches
from wire.errors import ErrorCode, RefusedError

READ_BYTES: Final = 256 << 10
RUN_BYTES_MAX: Final = 16 << 20
"""The size at which a run of batches ends. A log with holes needs one run for its whole gap."""
SLOW_BYTES_PER_S: Final = 64 << 10


class Donation(Struct, frozen=True):
    """What a replica has of the offsets up to `next_offset`. `data` is None if it lacks them.

    It is empty if the replica has another version of them, such as a hole from compaction.
    """

    data: bytes | None
    next_offset: int
    is_damaged: bool


class ReadBatches(BrokerCall[Donation], frozen=True):
    """Asks a replica for its batches from `offset` on. A refusal means that it does not know."""

    topic_id: UUID
    partition: int
    offset: int
    next_offset: int


@dataclass
class Responses:
    """What the other replicas have said about one gap."""

    awaited_ids: set[int] = field(default_factory=set)
    holder_ids: set[int] = field(default_factory=set)
    """The replicas that have some of the batches, or another version of them."""
    damaged_ids: set[int] = field(default_factory=set)
    is_uploaded: bool = False
    """Whether remote storage has the gap's records. It is no donor, but they are not lost."""

    @property
    def is_lost(self) -> bool:
        return not (self.awaited_ids or self.holder_ids or self.is_uploaded)


class Donors:
    """Both sides of `ReadBatches`."""

    def __init__(self, node: NodeContext, calls: BrokerCalls, reconciler: Reconciler) -> None:
        self._node = node
        self._calls = calls
        self._reconciler = reconciler
        calls.incoming.serve(ReadBatches, self._read_batches)

    async def next_run(
        self, log: PartitionLog, gap: Gap, offset: int, donor_ids: list[int], responses: Responses
    ) -> tuple[bytes, int]:
        """Return the gap's batches from `offset` up to the first that nobody supplies, and where the next run begins.

        The replicas' gaps may overlap, so each batch comes from the first of `donor_ids` that has it.
        """
        run = bytearray()
        while offset < gap.next_offset and len(run) < RUN_BYTES_MAX:
            lacked_until = gap.next_offset
            for donor_id in donor_ids:
                if (donation := await self._ask(donor_id, log, gap, offset, responses)) is None:
                    continue
                if donation.data and own_batches(log, donation.data):
                    run += donation.data
                    offset = donation.next_offset
                    break
                lacked_until = min(lacked_until, donation.next_offset)
            else:
                return bytes(run), lacked_until
        return bytes(run), offset

    async def _ask(
        self, donor_id: int, log: PartitionLog, gap: Gap, offset: int, responses: Responses
    ) -> Donation | None:
        broker = self._node.image.brokers.get(donor_id)
        if broker is not None and not broker.fenced and donor_id not in responses.awaited_ids:
            timeout_s = TIMEOUT_S + min(gap.size_bytes, log.config.max_message_bytes) / SLOW_BYTES_PER_S
            with suppress(RefusedError, OutcomeUnknownError):
                call = ReadBatches(log.topic_id, log.partition, offset, gap.next_offset)
                donation = await self._calls.call(donor_id, call, timeout_s=timeout_s)
                if donation.data is not None:
                    responses.holder_ids.add(donor_id)
                if donation.is_damaged:
                    responses.damaged_ids.add(donor_id)
                return donation
        responses.awaited_ids.add(donor_id)
        return None

    async def _read_batches(self, call: ReadBatches) -> Donation:
        replica = self._node.replica(call.topic_id, call.partition)
        log, data, next_offset = replica.log, None, call.next_offset
        if call.offset < log.log_start_offset:
            next_offset = log.log_start_offset
        elif call.offset < log.log_end_offset:
            if self._reconciler.is_doubted(replica.key):
                raise RefusedError(ErrorCode.REPLICA_NOT_AVAILABLE, f"{log.name} may be of another history here")
            try:
                read = partial(log.read, call.offset, max_bytes=READ_BYTES, upper_offset=call.next_offset)
                found = await replica.read_when_cached(read)
                data, next_offset = bytes(found.data), found.next_offset if found.data else next_offset
            except DamagedRangeError as damaged:
                next_offset = damaged.next_offset
            except OSError as error:
                raise RefusedError(ErrorCode.KAFKA_STORAGE_ERROR, f"{log.name} can't be read: {error}") from None
        return Donation(data, next_offset, is_damaged=log.damaged_from is not None)
