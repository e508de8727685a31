"""Tells a broker which records of its logs the queues of this coordinator need (S37).

A queue needs a job until the job is finished, or has a dead letter with a copy. It needs a dead letter until the letter
is retried or discarded. A queue's state has only the numbers of its waiting letters, so their topic is searched for the
first of them. That is rarely necessary, because a dead-letter topic that Kraft creates has no retention.
"""

import asyncio
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from enum import IntEnum
from typing import TYPE_CHECKING, Final, NamedTuple
from uuid import UUID

from msgspec import Struct

from broker.calls.messages import BrokerCall
from broker.errors import OutcomeUnknownError
from broker.groups.share.state import SharedPartition
from broker.shares.calls import FoundLetter, ReadDeadLetters
from broker.shares.context import ShareContext
from broker.shares.letter_book import LetterBook
from broker.steps import Pace, gather
from wire.errors import RefusedError

if TYPE_CHECKING:
    from broker.groups.shard import GroupShard
    from broker.groups.share.group import ShareGroup

SEARCH_S: Final = 0.5
"""How long one call searches for waiting dead letters. What it has not searched counts as needed."""


class Reason(IntEnum):
    JOBS = 0
    """The queue has not finished the job at the offset."""
    LETTERS = 1
    """A dead letter waits. The record at the offset is that letter, or a job of which the letter has no copy."""


class Need(NamedTuple):
    """The first offset of a partition that a queue needs."""

    offset: int
    group_id: str
    reason: Reason
    has_workers: bool


class Needs(Struct, frozen=True):
    coordinated: list[int]
    """The partitions of the offsets topic that the broker has answered for."""
    lowest: list[tuple[SharedPartition, Need]]
    """The lowest need in each of the asked partitions that has one."""


class ListNeeds(BrokerCall[Needs], frozen=True):
    """Asks a broker what the queues that it coordinates need in these partitions. It needs metadata version 15."""

    partitions: list[SharedPartition]


async def list_needs(context: ShareContext, call: ListNeeds) -> Needs:
    """Answer `ListNeeds` from committed states. Raises RefusedError or OutcomeUnknownError unless that is possible."""
    shards = context.groups.shards()
    asked = defaultdict[UUID, list[int]](list)
    for topic_id, index in call.partitions:
        asked[topic_id].append(index)
    lowest: dict[SharedPartition, Need] = {}
    search_deadline_s = context.node.loop.time() + SEARCH_S
    pace = Pace()
    for shard in shards:
        for group in list(shard.core.shares.groups.values()):
            has_workers = bool(len(group.members)) or group.has_http_workers(shard.now())
            found = list(_needed_jobs(group, asked))
            for partition in _letter_partitions(context, group, asked):
                offset = await _first_needed_letter(context, group, partition, search_deadline_s)
                found.append((partition, offset, Reason.LETTERS))
            for partition, offset, reason in found:
                if partition not in lowest or offset < lowest[partition].offset:
                    lowest[partition] = Need(offset, group.group_id, reason, has_workers)
            await pace.pause_if_due()
    await gather(map(_confirm, shards))
    return Needs([shard.replica.partition for shard in shards], list(lowest.items()))


async def _confirm(shard: "GroupShard") -> None:
    """Wait until the states that were read are committed, because a group changes in memory first (S23)."""
    await shard.wait_until_written()
    await shard.confirm()


def _needed_jobs(group: "ShareGroup", asked: dict[UUID, list[int]]) -> Iterator[tuple[SharedPartition, int, Reason]]:
    for topic_id in group.states.keys() & asked.keys():
        for index in asked[topic_id]:
            partition = SharedPartition(topic_id, index)
            state = group.state_of(partition)
            if state is None:  # the partition is new, and the group will read it from its start
                yield partition, 0, Reason.JOBS
            else:
                offset = state.needed_offset
                yield partition, offset, Reason.LETTERS if offset < state.start_offset else Reason.JOBS


def _letter_partitions(
    context: ShareContext, group: "ShareGroup", asked: dict[UUID, list[int]]
) -> list[SharedPartition]:
    """Return the asked partitions in which dead letters of the group may wait, or be about to."""
    name = context.settings_of_group(group.group_id, group.presets).dead_letter_topic
    topic_id = context.node.image.topic_ids.get(name)
    if topic_id is None or topic_id not in asked:
        return []
    states = (state for of_topic in group.states.values() for state in of_topic.values())
    if not any(state.dead_count or state.dying_count for state in states):
        return []
    return [SharedPartition(topic_id, index) for index in asked[topic_id]]


async def _first_needed_letter(
    context: ShareContext, group: "ShareGroup", partition: SharedPartition, deadline_s: float
) -> int:
    """Return an offset of a dead-letter topic before which the group needs no letter."""
    image = context.node.image
    if image.partition(*partition) is None or context.node.loop.time() >= deadline_s:
        return 0
    leader = image.leader_of(image.topics[partition.topic_id], partition.partition)
    if leader is None:
        return 0
    offset = 0
    with suppress(RefusedError, OutcomeUnknownError, TimeoutError):
        async with asyncio.timeout_at(deadline_s):
            while True:
                read = ReadDeadLetters(group.group_id, partition, offset, None)
                page = await context.ask_leader(leader.broker_id, read, SEARCH_S)
                needed = next(_needed_letters(group, page.letters, context.node.image.topic_ids), None)
                if needed is not None:
                    return needed.offset
                offset = page.next_offset
                if offset >= page.end_offset:
                    break
                await asyncio.sleep(0)
    return offset


def _needed_letters(
    group: "ShareGroup", letters: list[FoundLetter], topic_ids: Mapping[str, UUID]
) -> Iterator[FoundLetter]:
    """Yield the letters that wait, or whose jobs still wait for the commit of a letter.

    Any writer of the topic may have made a letter up. While the group has letters without a seal, each may be one.
    """
    books: dict[SharedPartition, LetterBook] = {}
    for letter in letters:
        topic_id = topic_ids.get(letter.job_topic)
        if topic_id is None:
            continue
        partition = SharedPartition(topic_id, letter.job_partition)
        state = group.state_of(partition)
        if state is None:
            continue
        if partition not in books:
            books[partition] = LetterBook(state)
        book = books[partition]
        seal = book.read_seal(letter.job_offset, letter.seal or "")
        if seal is None:
            is_needed = state.dead_count > book.waiting_count
        else:
            is_needed = book.is_waiting(seal.number) or state.is_dying(letter.job_offset)
        if is_needed:
            yield letter
