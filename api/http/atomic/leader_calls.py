"""What the leaders of partitions do for an atomic batch: append its records, and wait until they can be read.

The names of the calls and of their fields are sent to other brokers. Invariant (T1, T3): records are appended in the
same turn of the loop in which their verification is checked.
"""

import asyncio
from typing import Final

from msgspec import Struct

from api.batch_checks import check_if_long
from api.http.atomic.bodies import TRANSACTION_TIMEOUT_MS
from api.http.atomic.receipts import Placement
from api.http.protocol.in_flight import RequestBytes
from api.http.routing.context import Context, now_ms
from api.http.writes.clock_skew import correct_timestamps
from broker.calls.messages import BrokerCall
from broker.errors import OutcomeUnknownError
from broker.node import Node
from broker.producer import Producer
from broker.replication.replica import ACKS_ALL, Replica
from broker.transactions.calls import REPLICAS_WAIT_MS
from broker.transactions.transaction import TransactionPartition
from broker.transactions.verification import Verification, check_verified
from wire.errors import RefusedError
from wire.record_batch import iterate_batches

STABLE_WAIT_MS: Final = TRANSACTION_TIMEOUT_MS + 2_000
"""The longest wait for older transactions. Atomic batches end within it; one that is open for longer is not awaited."""


class AppendFailure(Struct, frozen=True):
    code: int
    message: str


class AppendInTransaction(BrokerCall[list[Placement | AppendFailure]], frozen=True):
    """Answered for each partition when its in-sync replicas have the batches. A repeat writes nothing twice (S13)."""

    transactional_id: str
    producer: Producer
    sent_ms: int
    batches: list[tuple[TransactionPartition, bytes]]


class AwaitStable(BrokerCall[bool], frozen=True):
    """Answered with whether the last stable offset of each partition has passed its offset."""

    offsets: list[tuple[TransactionPartition, int]]


async def append_in_transaction(context: Context, asked: AppendInTransaction) -> list[Placement | AppendFailure]:
    node = context.node
    batches = {node.replica(one.topic_id, one.partition): data for one, data in asked.batches}
    deadline_s = asyncio.get_running_loop().time() + REPLICAS_WAIT_MS / 1000
    held = RequestBytes(context.in_flight)
    held.change_body(sum(map(len, batches.values())))
    try:
        verified = await node.participant.verify(asked.transactional_id, asked.producer, batches, adds=False)
        return await asyncio.gather(
            *(_append(asked, replica, bytearray(data), verified, deadline_s) for replica, data in batches.items())
        )
    finally:
        held.release()


async def _append(
    asked: AppendInTransaction,
    replica: Replica,
    buffer: bytearray,
    verified: dict[Replica, Verification],
    deadline_s: float,
) -> Placement | AppendFailure:
    try:
        correct_timestamps(buffer, iterate_batches(buffer), sent_ms=asked.sent_ms, now_ms=now_ms())
        checked = await check_if_long(buffer, replica.log.config, now_ms=now_ms())
        check_verified(replica, asked.producer, verified)
        appended = await replica.append(
            buffer, acks=ACKS_ALL, timeout_ms=_left_ms(deadline_s), checked=checked, in_transaction=True
        )
    except (RefusedError, OutcomeUnknownError) as error:
        return AppendFailure(error.code, error.message)
    return Placement(appended.base_offset, appended.timestamp_ms)


async def await_stable(node: Node, asked: AwaitStable) -> bool:
    deadline_s = asyncio.get_running_loop().time() + STABLE_WAIT_MS / 1000
    for one, offset in asked.offsets:
        replica = node.replica(one.topic_id, one.partition)
        while replica.last_stable_offset <= offset:
            open_ms = max((older.open_ms for older in replica.log.open_transactions()), default=0)
            wait_ms = min(_left_ms(deadline_s), STABLE_WAIT_MS - open_ms)
            threshold = replica.high_watermark + 1
            if not await node.purgatory.wait_for(replica.high_watermark_key, threshold, timeout_ms=wait_ms):
                return False
    return True


def _left_ms(deadline_s: float) -> int:
    return max(0, int((deadline_s - asyncio.get_running_loop().time()) * 1000))
