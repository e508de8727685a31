"""Turns the entries of an atomic batch into record batches for each partition.

Invariant: records that a leader would refuse for their content are refused here, before anything is written.
"""

import asyncio
from collections.abc import Iterable, Sequence
from functools import partial
from typing import NamedTuple

from api.http.atomic.bodies import AtomicEntry
from api.http.atomic.calls import PARTITIONS_MAX
from api.http.protocol.errors import BATCH, RECORD_ERRORS, ApiError, from_refusal
from api.http.protocol.in_flight import request_bytes
from api.http.routing.context import Context
from api.http.routing.paths import check_partition, topic_by_name_soon
from api.http.writes.batch_building import build_batches
from api.http.writes.records_v3 import fields_of
from api.http.writes.request_writes import LOOP_KEY_BYTES_MAX, check_writable
from broker.groups.offsets import TopicPartition
from broker.schemas.validation import check_at_leader
from broker.steps import Pace, in_thread_if
from broker.transactions.transaction import TransactionPartition
from kraft_log.core.partitioner import partitions_for_keys
from logstore.append_rules import check_append
from logstore.log_config import LogConfig
from metadata.image import Topic
from metadata.topic_names import check_not_internal
from wire.errors import RefusedError
from wire.record_batch import RecordFields


class Partitioning(NamedTuple):
    """The facts about one topic that choose a partition for an entry that names none.

    A receipt stores them, so that a repeated batch maps its entries to the same partitions as the first did.
    """

    partitions_count: int
    unkeyed_partition: int
    """The partition for all entries without a key."""


class Plan(NamedTuple):
    """The record batches that an atomic batch will append, and the choices with which they were built."""

    time_ms: int
    """The timestamp for entries that have no timestamp of their own."""
    partitionings: list[Partitioning]
    """The partitioning of each topic, in the order in which the topics first appear in the entries."""
    batches: dict[TransactionPartition, bytearray]
    """The encoded record batches for each partition, in the order that `entries_by_partition` returns."""


async def find_topics(context: Context, names: Iterable[str]) -> dict[str, Topic]:
    """Return the topics by name. Wait a moment for an unknown topic, which another node may just have created."""
    deadline_s = asyncio.get_running_loop().time() + context.settings.unknown_topic_wait_s
    return {name: await topic_by_name_soon(context, name, deadline_s=deadline_s) for name in dict.fromkeys(names)}


async def make_plan(context: Context, entries: Sequence[AtomicEntry], *, body_bytes: int) -> Plan:
    """Assign the entries to partitions, and build and check their record batches. Raise ApiError or RefusedError."""
    names = dict.fromkeys(entry.topic_name for entry in entries)
    for name in names:
        check_not_internal(name, "write to")
    topics = await find_topics(context, names)
    plan = Plan(context.node.clock.wall_ms(), [], {})
    for topic in topics.values():
        check_writable(topic)
        unkeyed = context.partition_choice.next_partition(context.node.image, topic)
        plan.partitionings.append(Partitioning(len(topic.partitions), unkeyed))
    records = fields_of(entries, plan.time_ms)
    pace = Pace()
    shares = await in_thread_if(
        has_long_keys(entries), partial(entries_by_partition, entries, records, plan.partitionings)
    )
    if len(shares) > PARTITIONS_MAX:
        message = f"the entries are for {len(shares)} partitions, at most {PARTITIONS_MAX} are allowed: send fewer"
        raise ApiError(422, BATCH, message)
    for (name, partition), indexes in shares.items():
        await pace.pause_if_due()
        topic = topics[name]
        check_partition(topic, partition)
        try:
            batches = await _build(context, topic, [records[index] for index in indexes], body_bytes)
        except ApiError as error:
            error.details |= {"topic": name, "partition": partition}
            for invalid in error.details.get(RECORD_ERRORS, ()):
                # The error counts within one partition's records, but the client needs the entry's index.
                invalid["index"] = indexes[invalid["index"]]
            raise
        request_bytes().add_body_unchecked(2 * len(batches))  # with the copy that goes to the leader
        plan.batches[TransactionPartition(name, partition, topic.topic_id)] = batches
    return plan


def has_long_keys(entries: Sequence[AtomicEntry]) -> bool:
    """Return whether the keys are so large that `entries_by_partition` must hash them in a thread, not on the loop."""
    return sum(len(entry.key.data or b"") for entry in entries if entry.key) > LOOP_KEY_BYTES_MAX


def entries_by_partition(
    entries: Sequence[AtomicEntry], records: Sequence[RecordFields], partitionings: Sequence[Partitioning]
) -> dict[TopicPartition, list[int]]:
    """Return for each partition the indexes of the entries that go to it.

    Stored receipts rely on the result's order.
    """
    by_topic: dict[str, list[int]] = {}
    for index, entry in enumerate(entries):
        by_topic.setdefault(entry.topic_name, []).append(index)
    shares: dict[TopicPartition, list[int]] = {}
    for (name, indexes), (count, unkeyed) in zip(by_topic.items(), partitionings, strict=True):
        choices = [(entries[index].named_partition, records[index][0]) for index in indexes]
        by_key = iter(partitions_for_keys([key for named, key in choices if named is None and key is not None], count))
        for index, (named, key) in zip(indexes, choices, strict=True):
            if named is not None:
                partition = named
            elif key is None:
                partition = unkeyed
            else:
                partition = next(by_key)
            shares.setdefault(TopicPartition(name, partition), []).append(index)
    return shares


async def _build(context: Context, topic: Topic, records: list[RecordFields], body_bytes: int) -> bytearray:
    """Encode one partition's records as batches, and check them as the partition's leader would."""
    config = LogConfig.from_topic_configs({**context.node.topic_defaults, **topic.configs})
    try:
        batches = await build_batches(context, topic, records, records_bytes_max=body_bytes)
        checked = await check_at_leader(
            context.node.schemas, topic, batches, config, now_ms=context.node.clock.wall_ms()
        )
        fault = (checked or check_append(batches, config, now_ms=context.node.clock.wall_ms())).fault
    except RefusedError as refused:
        raise from_refusal(refused) from None
    if fault is not None:
        raise from_refusal(fault)
    return batches
