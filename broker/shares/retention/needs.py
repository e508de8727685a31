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
from weakref import WeakKeyDictionary

from msgspec import Struct

from broker.calls.messages import BrokerCall
from broker.errors import OutcomeUnknownError
from broker.groups.share.state import SharedPartition, ShareState
from broker.shares.calls import FoundLetter, ReadDeadLetters
from broker.shares.context import ShareContext
from broker.shares.letter_book import LetterBook
from broker.steps import Pace, gather
from runtime.background.backoff import poll_until
from wire.errors import ErrorCode, RefusedError

if TYPE_CHECKING:
    from broker.groups.shard import GroupShard
    from broker.groups.share.group import ShareGroup

SEARCH_S: Final = 0.5
"""How long one call searches for waiting dead letters. What it has not searched counts as needed."""
PAGE_S: Final = 1.0
ARRIVAL_S: Final = 1.0
"""How long `HasWaitingLetters` waits for letters that are on their way, and would arrive just after its answer.

It is short, because an operator who leaves a topic that takes no letters must wait for all of it.
"""
POLL_S: Final = 0.05


class Reason(IntEnum):
    JOBS = 0
    """The queue has not finished the job at the offset."""
    LETTERS = 1
    """A dead letter waits. The record at the offset is that letter, or a job of which the letter has no copy."""
    NO_QUEUE = 2
    """The topic has `retention.jobs`, and no queue reads it. No coordinator sends this reason."""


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
    """Asks a broker what the queues that it coordinates need in these partitions."""

    partitions: list[SharedPartition]


class HasWaitingLetters(BrokerCall[bool], frozen=True):
    """Asks a queue's coordinator whether its dead letters wait in this topic."""

    group_id: str
    topic_id: UUID


class _Search(NamedTuple):
    """How far a partition of a dead-letter topic has been searched for a group. A cleared letter never waits again."""

    history: tuple[int, int]
    """The partition's leader epoch and the group's latest reset. After a change of either, the search begins again."""
    offset: int = 0
    letter: FoundLetter | None = None
    """The needed letter at `offset`, if the search has found one."""
    is_at_end: bool = False
    """Whether the latest attempt has read to the end of the partition."""


class NeedsOfQueues:
    """Serves `ListNeeds` and `HasWaitingLetters`. Used on the node's loop."""

    def __init__(self, context: ShareContext) -> None:
        self._context = context
        self._searches = WeakKeyDictionary["ShareGroup", dict[SharedPartition, _Search]]()

    async def list_needs(self, call: ListNeeds) -> Needs:
        """Respond from committed states. Raises RefusedError or OutcomeUnknownError unless that is possible."""
        context = self._context
        shards = context.groups.shards()
        asked = defaultdict[UUID, list[int]](list)
        for topic_id, index in call.partitions:
            asked[topic_id].append(index)
        lowest: dict[SharedPartition, Need] = {}
        searched = []
        search_deadline_s = context.node.loop.time() + SEARCH_S
        pace = Pace()
        for shard in shards:
            for group in list(shard.core.shares.groups.values()):
                has_workers = bool(len(group.members)) or group.has_http_workers(shard.now())
                found = list(_needed_jobs(group, asked))
                for partition in _letter_partitions(context, group, asked):
                    search = await self._search(group, partition, search_deadline_s)
                    searched.append((group, partition, search))
                    found.append((partition, search.offset, Reason.LETTERS))
                for partition, offset, reason in found:
                    if partition not in lowest or offset < lowest[partition].offset:
                        lowest[partition] = Need(offset, group.group_id, reason, has_workers)
                await pace.pause_if_due()
        await gather(map(_confirm, shards))
        for group, partition, search in searched:
            self._searches.setdefault(group, {})[partition] = search
        return Needs([shard.replica.partition for shard in shards], list(lowest.items()))

    async def has_waiting_letters(self, call: HasWaitingLetters) -> bool:
        """Raises RefusedError or OutcomeUnknownError if that is unknown. The next call then continues the search."""
        node = self._context.node
        written_by_s = node.loop.time() + ARRIVAL_S
        await poll_until(lambda: not self._has_dying_jobs(call.group_id), POLL_S, deadline_s=written_by_s)
        shard = self._context.groups.shard(call.group_id)
        group = shard.core.shares.groups.get(call.group_id)
        topic = node.image.topics.get(call.topic_id)
        searches = {}
        if group is not None and topic is not None and _may_have_letters(group):
            deadline_s = node.loop.time() + SEARCH_S
            for index in range(len(topic.partitions)):
                partition = SharedPartition(topic.topic_id, index)
                searches[partition] = await self._search(group, partition, deadline_s, rereads=True)
        await _confirm(shard)
        if group is None or topic is None:
            return False
        self._searches.setdefault(group, {}).update(searches)
        if any(search.letter is not None for search in searches.values()):
            return True
        # Jobs that only wait for their letters must not tie the queue to a topic that is offline.
        has_dead_jobs = any(state.dead_count for state in _states_of(group))
        if has_dead_jobs and not all(search.is_at_end for search in searches.values()):
            raise RefusedError(ErrorCode.COORDINATOR_NOT_AVAILABLE, "that topic is offline, or is still being searched")
        return False

    def _has_dying_jobs(self, group_id: str) -> bool:
        group = self._context.groups.shard(group_id).core.shares.groups.get(group_id)
        return group is not None and any(state.dying_count for state in _states_of(group))

    async def _search(
        self, group: "ShareGroup", partition: SharedPartition, deadline_s: float, *, rereads: bool = False
    ) -> _Search:
        """Continue the search for the group's first needed letter, until it is found or the time is over.

        With `rereads`, a letter that was found earlier is read again, because a trim may have deleted it.
        """
        node = self._context.node
        image = node.image
        state = image.partition(*partition)
        if state is None:
            return _Search((-1, -1))
        reset_epoch = max((own.reset_epoch for own in _states_of(group)), default=0)
        history = state.leader_epoch, reset_epoch
        search = self._searches.get(group, {}).get(partition)
        if search is None or search.history != history:
            search = _Search(history)
        if search.letter is not None and not rereads and any(_needed_letters(group, [search.letter], image.topic_ids)):
            return search
        search = search._replace(letter=None, is_at_end=False)
        leader = image.leader_of(image.topics[partition.topic_id], partition.partition)
        with suppress(RefusedError, OutcomeUnknownError):
            while leader is not None and node.loop.time() < deadline_s:
                read = ReadDeadLetters(group.group_id, partition, search.offset, None)
                page = await self._context.ask_leader(leader.broker_id, read, PAGE_S)
                needed = next(_needed_letters(group, page.letters, node.image.topic_ids), None)
                offset = page.next_offset if needed is None else needed.offset
                search = _Search(history, offset, needed, is_at_end=offset >= page.end_offset)
                if needed is not None or search.is_at_end:
                    break
                await asyncio.sleep(0)
        return search


async def _confirm(shard: "GroupShard") -> None:
    """Wait until the states that were read are committed, because a group changes in memory first (S23).

    Raise RefusedError while damage, whose loss no operator has accepted, may hide a queue.
    """
    await shard.wait_until_written()
    await shard.confirm()
    if shard.has_lost_records and shard.replica.log.gaps:
        raise RefusedError(ErrorCode.COORDINATOR_NOT_AVAILABLE, f"{shard.replica.name} is damaged")


def _states_of(group: "ShareGroup") -> Iterator[ShareState]:
    return (state for of_topic in group.states.values() for state in of_topic.values())


def _may_have_letters(group: "ShareGroup") -> bool:
    """Whether letters wait, or may be written already for jobs that the stored state still has as dying."""
    return any(state.dead_count or state.dying_count for state in _states_of(group))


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
    if not _may_have_letters(group):
        return []
    return [SharedPartition(topic_id, index) for index in asked[topic_id]]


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
