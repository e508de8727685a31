"""Appends a transaction's batches by calling all their leaders concurrently, and their successors after a failure."""

import asyncio
import itertools
from collections.abc import Collection, Coroutine, Iterable, Mapping
from typing import Any, Final, TypeVar

from broker.appends.awaited_handover import HANDOVER_WAIT_S, has_successor
from broker.appends.host import AppendHost
from broker.appends.retries import Retries
from broker.appends.transaction_calls import AppendFailure, AppendInTransaction, AwaitStable, Placement
from broker.producer import Producer
from broker.transactions.batch_stamps import in_transaction
from broker.transactions.host import RETRIABLE
from broker.transactions.transaction import TransactionPartition
from metadata.topic_configs import min_in_sync_replicas
from wire.errors import ErrorCode, RefusedError

T = TypeVar("T")

LEADER_RETRIABLE: Final = RETRIABLE | {
    ErrorCode.FENCED_LEADER_EPOCH,
    ErrorCode.LEADER_NOT_AVAILABLE,
    ErrorCode.NOT_ENOUGH_REPLICAS,
    ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.REQUEST_TIMED_OUT,
    ErrorCode.UNKNOWN_TOPIC_ID,  # this and the next two: the leader is starting, or its image is behind
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.UNSUPPORTED_VERSION,
}


async def wait_until_writable(host: AppendHost, partitions: Collection[TransactionPartition], retries: Retries) -> None:
    """Wait until each partition has a leader and enough in-sync replicas.

    Without them, a transaction that has begun could not even be aborted.
    """

    async def check() -> None:
        check_writable(host, partitions)

    await retries.run(check, LEADER_RETRIABLE)


def check_writable(host: AppendHost, partitions: Collection[TransactionPartition]) -> None:
    """Raise RefusedError unless each partition has a leader and enough in-sync replicas."""
    image = host.image
    defaults = host.topic_defaults
    _by_leader(host, partitions)
    for partition in partitions:
        topic = image.topics[partition.topic_id]
        state = topic.partitions[partition.partition]
        wanted = min_in_sync_replicas(topic.configs, defaults)
        if len(state.in_sync_replicas) < state.in_sync_replicas_needed(wanted):
            reason = f"{partition.topic}-{partition.partition} has fewer in-sync replicas than min.insync.replicas"
            raise RefusedError(ErrorCode.NOT_ENOUGH_REPLICAS, reason)


async def append_all(
    host: AppendHost,
    name: str,
    producer: Producer,
    batches: Mapping[TransactionPartition, bytearray],
    retries: Retries,
    *,
    adding: asyncio.Future[Any] | None = None,
) -> list[Placement]:
    """Append the batches in the open transaction of the transactional id `name`.

    Return where each partition's records were placed, in the order of `batches`. A retry sends only the batches that
    have no placement yet.

    `adding` is the caller's request to add the partitions, if that is still under way. The leaders then add them too. A
    retry waits for that request, so that the records are not sent again and again while the coordinator is away.
    """
    placed: dict[TransactionPartition, Placement] = {}
    attempts = itertools.count()
    handover_deadline_ms = host.clock.monotonic_ms() + HANDOVER_WAIT_S * 1000

    async def append_at(leader_id: int, share: list[TransactionPartition]) -> None:
        stamped = [(partition, in_transaction(batches[partition], producer)) for partition in share]
        call = AppendInTransaction(name, producer, host.clock.wall_ms(), stamped, adds=adding is not None)
        outcomes = await host.calls.call(leader_id, call)
        placed.update(
            {partition: at for partition, at in zip(share, outcomes, strict=True) if isinstance(at, Placement)}
        )
        for partition, outcome in zip(share, outcomes, strict=True):
            if isinstance(outcome, AppendFailure):
                awaits_handover = (
                    outcome.code == ErrorCode.KAFKA_STORAGE_ERROR
                    and host.clock.monotonic_ms() < handover_deadline_ms
                    and has_successor(host, partition.topic_id, partition.partition, refuser_id=leader_id)
                )
                code = ErrorCode.LEADER_NOT_AVAILABLE if awaits_handover else ErrorCode(outcome.code)
                raise RefusedError(code, outcome.message)

    async def append_rest() -> None:
        if next(attempts) and adding is not None:
            await adding
        shares = _by_leader(host, [partition for partition in batches if partition not in placed])
        await _gather(append_at(leader_id, share) for leader_id, share in shares.items())

    await retries.run(append_rest, LEADER_RETRIABLE)
    return [placed[partition] for partition in batches]


async def wait_until_stable(host: AppendHost, offsets: Mapping[TransactionPartition, int], retries: Retries) -> bool:
    """Wait until readers of committed records can read these offsets, and return False if that takes too long."""

    async def ask() -> list[bool]:
        return await _gather(
            host.calls.call(leader_id, AwaitStable([(partition, offsets[partition]) for partition in share]))
            for leader_id, share in _by_leader(host, offsets).items()
        )

    return all(await retries.run(ask, LEADER_RETRIABLE))


def _by_leader(host: AppendHost, partitions: Iterable[TransactionPartition]) -> dict[int, list[TransactionPartition]]:
    image = host.image
    shares: dict[int, list[TransactionPartition]] = {}
    for partition in partitions:
        if image.partition(partition.topic_id, partition.partition) is None:
            reason = f"topic {partition.topic!r} does not exist: create it, or check its name"
            raise RefusedError(ErrorCode.INCONSISTENT_TOPIC_ID, reason)  # not in `LEADER_RETRIABLE`: it was deleted
        leader = host.presumed_leader(image, image.topics[partition.topic_id], partition.partition)
        if leader is None:
            raise RefusedError(ErrorCode.LEADER_NOT_AVAILABLE, f"{partition.topic}-{partition.partition} has no leader")
        shares.setdefault(leader.broker_id, []).append(partition)
    return shares


async def _gather(calls: Iterable[Coroutine[Any, Any, T]]) -> list[T]:
    """Run the calls concurrently and return their results.

    The first error is raised only when all calls have ended, so that a retry does not run beside them.
    """
    results = []
    for result in await asyncio.gather(*calls, return_exceptions=True):
        if isinstance(result, BaseException):
            raise result
        results.append(result)
    return results
