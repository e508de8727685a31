"""The leaders' side of a transaction that another broker runs: append its records, and wait until they can be read.

The names of the calls and of their fields are part of the protocol between brokers. Invariant (T1, T3): records are
appended in the same iteration of the loop in which their verification is checked.
"""

import asyncio
from typing import Final, NamedTuple

from msgspec import Struct

from broker.appends.clock_skew import correct_timestamps
from broker.appends.host import AppendHost, HeldBytes
from broker.batch_checks import check_if_long
from broker.calls.messages import BrokerCall
from broker.errors import OutcomeUnknownError
from broker.producer import Producer
from broker.replication.replica import ACKS_ALL, Replica
from broker.steps import gather
from broker.transactions.calls import REPLICAS_WAIT_MS
from broker.transactions.transaction import TransactionPartition
from broker.transactions.verification import Verification, check_verified
from wire.errors import RefusedError
from wire.record_batch import iterate_batches

TRANSACTION_TIMEOUT_MS: Final = 3_000
"""The default timeout of a transaction that a node runs for a client.

It is short, because if that node dies and was the coordinator too, readers wait for a failover and then for this
timeout.
"""
STABLE_WAIT_MS: Final = TRANSACTION_TIMEOUT_MS + 2_000
"""How long `await_stable` waits for older transactions that keep records from being read.

Atomic batches end within this time. A transaction that has been open for longer is not waited for.
"""


class Placement(NamedTuple):
    """Where one partition's records were appended. `append_time_ms` is -1 if each record kept its own timestamp."""

    base_offset: int
    append_time_ms: int


class AppendFailure(Struct, frozen=True):
    code: int
    message: str


class AppendInTransaction(BrokerCall[list[Placement | AppendFailure]], frozen=True, omit_defaults=True):
    """Asks a leader to append a transaction's batches. The answer comes when the in-sync replicas have them.

    The answer has a placement or a failure for each partition. A repeated call writes nothing twice (S13).
    """

    transactional_id: str
    producer: Producer
    sent_ms: int
    batches: list[tuple[TransactionPartition, bytes]]
    adds: bool = False
    """Whether the leader has its partitions added to the transaction, not only verified."""


class AwaitStable(BrokerCall[bool], frozen=True):
    """Asks a leader to wait until each partition's last stable offset has passed the given offset.

    The answer says whether that happened in time.
    """

    offsets: list[tuple[TransactionPartition, int]]


async def append_in_transaction(
    host: AppendHost, held: HeldBytes, asked: AppendInTransaction
) -> list[Placement | AppendFailure]:
    batches = {host.replica(partition.topic_id, partition.partition): data for partition, data in asked.batches}
    deadline_s = asyncio.get_running_loop().time() + REPLICAS_WAIT_MS / 1000
    held.add_unchecked(size_bytes := sum(map(len, batches.values())))
    try:
        verified = await host.participant.verify(asked.transactional_id, asked.producer, batches, adds=asked.adds)
        return await gather(
            _append(host, asked, replica, bytearray(data), verified, deadline_s=deadline_s)
            for replica, data in batches.items()
        )
    finally:
        held.add_unchecked(-size_bytes)


async def _append(
    host: AppendHost,
    asked: AppendInTransaction,
    replica: Replica,
    buffer: bytearray,
    verified: dict[Replica, Verification],
    *,
    deadline_s: float,
) -> Placement | AppendFailure:
    try:
        correct_timestamps(buffer, iterate_batches(buffer), sent_ms=asked.sent_ms, now_ms=host.clock.wall_ms())
        checked = await check_if_long(buffer, replica.log.config, now_ms=host.clock.wall_ms())
        check_verified(replica, asked.producer, verified)
        appended = await replica.append(
            buffer, acks=ACKS_ALL, timeout_ms=_left_ms(deadline_s), checked=checked, in_transaction=True
        )
    except (RefusedError, OutcomeUnknownError) as error:
        return AppendFailure(error.code, error.message)
    return Placement(appended.base_offset, appended.timestamp_ms)


async def await_stable(host: AppendHost, asked: AwaitStable) -> bool:
    deadline_s = asyncio.get_running_loop().time() + STABLE_WAIT_MS / 1000
    for partition, offset in asked.offsets:
        replica = host.replica(partition.topic_id, partition.partition)
        while replica.last_stable_offset <= offset:
            open_ms = max((older.open_ms for older in replica.log.open_transactions()), default=0)
            wait_ms = min(_left_ms(deadline_s), STABLE_WAIT_MS - open_ms)
            threshold = replica.high_watermark + 1
            if not await host.purgatory.wait_for(replica.high_watermark_key, threshold, timeout_ms=wait_ms):
                return False
    return True


def _left_ms(deadline_s: float) -> int:
    return max(0, int((deadline_s - asyncio.get_running_loop().time()) * 1000))
