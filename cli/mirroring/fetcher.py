"""Fetches committed records from one broker of the source, for all mirrored partitions that this broker leads.

Each fetch names the leader epoch and the epoch of the last batch that was read, so that the source reports a truncation
(KIP-320). The mirror uses no fetch session, so every request lists all its partitions, and an idle fetch waits long.

An answer is dropped if the partition's `PartitionMirror`, fetch offset or leader has changed since the request (M1).
"""

import asyncio
import itertools
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from cli.mirroring.feed import PartitionFeed
from cli.mirroring.partition_mirror import PartitionMirror, StoppedError
from cli.mirroring.source import Leader, Source, refusal
from cli.mirroring.troubles import Troubles
from cli.terminal.failure import ExitCode, Failure
from runtime.background.backoff import wait_for_event
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData
from wire.messages.list_offsets import EARLIEST_TIMESTAMP, LATEST_TIMESTAMP

FETCH_BYTES: Final = 4 << 20
FAR_FETCH_S: Final = (0.3, 4.0)
"""A fetch of a backlog that takes this long shows a long but fast link. The next one is twice as large as usual."""
QUEUED_BYTES_MAX: Final = 24 << 20
"""The limit on the bytes that are fetched but not yet written.

Each leader in this cluster gets an equal share, so that a leader which does not answer holds up no other leader.
"""
WAIT_MS: Final = 2_000
"""How long an idle fetch waits for records. A partition that becomes ready meanwhile has to wait as long."""
SHORT_WAIT_MS: Final = 50
"""The wait of a fetch that leaves out a partition which may be ready soon, and of a run that stops by itself."""
REMOTE_WAITS_MS: Final = (500, 2_000, 8_000, 20_000)
"""The rising waits of the fetches for a partition that has unread records, but whose answers bring none.

Before 3.8, Kafka cancels a read from its remote tier when the fetch's wait is over, and the next fetch starts again.
"""
ROUND_S: Final = 0.2
"""The least time between fetches once the mirror has caught up.

The pause lets records gather, because each partition with new records costs a request and a sync in this cluster.
"""
ANSWER_S: Final = 40.0
"""How long a fetch may be silent. It is long, because a source with tiered storage may answer slowly."""
_CHOICE_S: Final = 2e-6
"""Roughly the time that `Fetcher._choose` takes for each partition."""
IDS_SINCE: Final = 13
"""The first version of Fetch that names topics by their ids."""
READ_COMMITTED: Final = 1
AT_SOURCE: Final = "source"
"""The `side` under which `Troubles` keeps a partition's failures at the source."""


@dataclass(kw_only=True)
class FetchContext:
    """What the fetchers of all brokers share."""

    source: Source
    troubles: Troubles
    has_goals: bool
    """Whether each partition is copied only up to the last stable offset that the source first reports for it."""
    on_loss: Callable[[PartitionFeed, range], None]
    """Called with the offsets that the source has deleted before they were copied."""
    written: asyncio.Event
    feeds: dict[tuple[str, int], PartitionFeed] = field(default_factory=dict)
    leaders_are_stale: asyncio.Event = field(default_factory=asyncio.Event)


class _Asked(NamedTuple):
    """A partition in a request, with the state that the partition had when the request was built."""

    feed: PartitionFeed
    mirror: PartitionMirror
    leader: Leader
    offset: int

    @property
    def is_current(self) -> bool:
        """Whether the partition still has that state, so that the answer applies to it."""
        feed = self.feed
        return feed.mirror is self.mirror and feed.leader == self.leader and self.mirror.fetch_offset == self.offset


class Fetcher:
    def __init__(self, context: FetchContext, broker_id: int) -> None:
        self.feeds: list[PartitionFeed] = []
        """The feeds of the partitions that this broker of the source leads."""
        self._context = context
        self._broker_id = broker_id
        self._fetch_bytes = FETCH_BYTES
        self._rounds = itertools.count(1)
        self._loop = asyncio.get_running_loop()

    async def run(self) -> None:
        while True:
            began_s = self._loop.time()
            asked, is_any_left_out = self._choose()
            if not asked:
                await (self._wait_for_writes() if is_any_left_out else asyncio.sleep(ROUND_S))
                continue
            is_hurried = is_any_left_out or self._context.has_goals
            wait_ms = max(SHORT_WAIT_MS if is_hurried else WAIT_MS, *(part.feed.fetch_wait_ms for part in asked))
            try:
                pause_s = await self._round(asked, wait_ms)
            except Failure as failure:
                for part in asked:
                    self._fail(part, failure)
            else:
                if pause_s is not None:
                    await asyncio.sleep(began_s + pause_s - self._loop.time())

    async def _wait_for_writes(self) -> None:
        self._context.written.clear()
        # Every write sets the event. This pause keeps `_choose` from taking more than about a tenth of the time.
        await asyncio.sleep(len(self._context.feeds) * _CHOICE_S * 10)
        await wait_for_event(self._context.written, ROUND_S)

    def _choose(self) -> tuple[list[_Asked], bool]:
        """Return the partitions to fetch, with those first that have waited longest for records.

        The second result is true if a partition was left out because it waits for this cluster: the end of its log is
        not known yet, or too many bytes are queued for its leader.
        """
        full = _full_leaders(self._context.feeds.values())
        now_s = self._loop.time()
        asked = []
        is_any_left_out = False
        for feed in sorted(self.feeds, key=lambda feed: feed.served_round):
            if feed.is_stopped or feed.has_read_all or feed.fetch_due_s > now_s:
                continue
            if (mirror := feed.mirror) is None or (full and feed.destination.leader_id in full):
                is_any_left_out = True
            else:
                asked.append(_Asked(feed, mirror, feed.leader, mirror.fetch_offset))
        return asked, is_any_left_out

    async def _round(self, asked: list[_Asked], wait_ms: int) -> float | None:
        """Fetch once, and give the answers to the partitions. If some partitions lack their goal, read only the goals.

        Returns the seconds from the start of this round to the start of the next round, or None to go on at once.
        """
        if self._context.has_goals and (new := [part for part in asked if part.feed.goal is None]):
            for part, offset in (await self._offsets(new, LATEST_TIMESTAMP, committed_only=True)).items():
                part.feed.goal = offset
            return None
        connection = self._context.source.connection(self._broker_id, for_fetches=True)
        began_s = self._loop.time()
        request = _request(asked, wait_ms, self._fetch_bytes)
        answer: FetchResponse = await connection.ask(ApiKey.FETCH, request, timeout_s=ANSWER_S)
        seconds = self._loop.time() - began_s
        has_timed_out = seconds >= 0.9 * wait_ms / 1000  # the source's timer may be a little early
        if answer.error_code:
            raise refusal(answer.error_code, needs="Read on the topic")
        is_by_id = connection.version(ApiKey.FETCH) >= IDS_SINCE
        by_key = {(part.feed.topic_id if is_by_id else part.feed.topic, part.feed.partition): part for part in asked}
        answered = [
            (found, data)
            for topic in answer.responses
            for data in topic.partitions
            if (found := by_key.get((topic.topic_id if is_by_id else topic.topic, data.partition_index))) is not None
        ]
        if not is_by_id:
            answered = await self._of_same_topics(answered)
        is_behind = self._take(answered)
        self._fetch_bytes = FETCH_BYTES * (2 if is_behind and FAR_FETCH_S[0] < seconds < FAR_FETCH_S[1] else 1)
        _adjust_waits(answered, wait_ms, has_timed_out=has_timed_out)
        if unbounded := [part for part, _ in answered if part.mirror.needs_bounds and not part.feed.is_stopped]:
            await self._find_bounds([part._replace(offset=part.mirror.fetch_offset) for part in unbounded])
        if answer.throttle_time_ms:
            await asyncio.sleep(answer.throttle_time_ms / 1000)
        return None if is_behind else ROUND_S

    async def _of_same_topics(self, answered: list[tuple[_Asked, PartitionData]]) -> list[tuple[_Asked, PartitionData]]:
        """Return the answers, with an error in place of each answer whose topic has another id at the source by now.

        Before Kafka 3.1, a fetch has only the names of its topics. So it may have read a new topic of the same name.
        """
        names = {part.feed.topic for part, data in answered if data.records or data.error_code}
        ids = await self._context.source.topic_ids(names) if names else {}
        other = PartitionData(error_code=ErrorCode.INCONSISTENT_TOPIC_ID)
        return [
            (part, other if part.feed.topic in names and ids.get(part.feed.topic) != part.feed.topic_id else data)
            for part, data in answered
        ]

    def _take(self, answered: Iterable[tuple[_Asked, PartitionData]]) -> bool:
        """Give each partition its answer. Returns whether to fetch again at once, because there is more to read."""
        round_number = next(self._rounds)
        is_behind = False
        for part, data in answered:
            feed = part.feed
            mirror = part.mirror
            if not part.is_current:
                is_behind = True
            elif data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
                mirror.needs_bounds = is_behind = True
            elif data.error_code:
                self._fail(part, refusal(data.error_code, needs="Read on the topic"))
            else:
                try:
                    mirror.on_fetch(data, goal=feed.goal)
                except StoppedError as error:
                    feed.stop(error)
                if feed.goal is not None:
                    feed.goal = max(feed.goal, mirror.goal_min)
                has_more = mirror.position < data.last_stable_offset
                is_behind = is_behind or (has_more and mirror.fetch_offset != part.offset)
                if data.records or not has_more:
                    feed.served_round = round_number
                feed.fetch_backoff.reset()
                self._context.troubles.clear(feed.name, side=AT_SOURCE, goes_on=not feed.is_stopped)
                feed.wake()
        return is_behind

    async def _find_bounds(self, asked: list[_Asked]) -> None:
        """Read the earliest and latest offsets of partitions whose position may be outside the source's log."""
        starts = await self._offsets(asked, EARLIEST_TIMESTAMP)
        for part, end_offset in (await self._offsets(list(starts), LATEST_TIMESTAMP)).items():
            try:
                lost = part.mirror.on_bounds(starts[part], end_offset)
            except StoppedError as error:
                part.feed.stop(error)
                continue
            if lost and not part.feed.is_blocked:  # else it is reported when the writes resume
                self._context.on_loss(part.feed, lost)
            # The bounds have not moved the fetch offset, so pause before the same fetch is tried again.
            if part.is_current:
                self._fail(part, refusal(ErrorCode.OFFSET_OUT_OF_RANGE, needs=""))
            part.feed.wake()

    async def _offsets(self, asked: list[_Asked], timestamp: int, *, committed_only: bool = False) -> dict[_Asked, int]:
        """Ask the source for the earliest or latest offsets. Partitions that fail or change meanwhile are left out."""
        by_led = {part.feed.led: part for part in asked}
        answers = await self._context.source.list_offsets(
            self._broker_id, by_led, timestamp, committed_only=committed_only
        )
        found = {}
        for led, offset in answers.items():
            if isinstance(offset, Failure):
                self._fail(by_led[led], offset)
            elif by_led[led].is_current:
                found[by_led[led]] = offset
        return found

    def _fail(self, part: _Asked, failure: Failure) -> None:
        """Note the failure and delay the partition's next fetch, unless its feed has ended or has a new leader."""
        feed = part.feed
        context = self._context
        if feed.leader == part.leader and context.feeds.get((feed.topic, feed.partition)) is feed:
            context.troubles.note(feed.name, failure, side=AT_SOURCE)
            feed.fetch_due_s = self._loop.time() + feed.fetch_backoff.take_s()
            if failure.exit_code is ExitCode.UNAVAILABLE:
                context.leaders_are_stale.set()


def _adjust_waits(answered: Iterable[tuple[_Asked, PartitionData]], wait_ms: int, *, has_timed_out: bool) -> None:
    """Wait longer for the partitions whose records have not come in time, until they have caught up.

    A long wait costs nothing while a partition is behind, because the source answers as soon as it has read records.
    An early answer without a partition's records means only that the source has served other partitions first.
    """
    longer_ms = next((step_ms for step_ms in REMOTE_WAITS_MS if step_ms > wait_ms), REMOTE_WAITS_MS[-1])
    for asked, data in answered:
        if data.error_code or asked.mirror.fetch_offset >= data.last_stable_offset:
            asked.feed.fetch_wait_ms = 0
        elif has_timed_out and not data.records:
            asked.feed.fetch_wait_ms = longer_ms


def _full_leaders(feeds: Iterable[PartitionFeed]) -> set[int | None]:
    """Return the ids of this cluster's leaders for which more than their share of `QUEUED_BYTES_MAX` is queued."""
    queued = Counter[int | None]()
    for feed in feeds:
        if feed.mirror is not None:
            queued[feed.destination.leader_id] += feed.mirror.queued_bytes
    return {leader_id for leader_id, size_bytes in queued.items() if size_bytes * len(queued) > QUEUED_BYTES_MAX}


def _request(asked: Iterable[_Asked], wait_ms: int, size_bytes: int) -> FetchRequest:
    topics: dict[str, FetchTopic] = {}
    for feed, mirror, leader, offset in asked:
        if (topic := topics.get(feed.topic)) is None:
            topic = topics[feed.topic] = FetchTopic(feed.topic, feed.topic_id, [])
        topic.partitions.append(FetchPartition(feed.partition, leader.epoch, offset, mirror.last_epoch, -1, size_bytes))
    return FetchRequest(
        max_wait_ms=wait_ms,
        min_bytes=1,
        max_bytes=size_bytes,
        isolation_level=READ_COMMITTED,
        topics=list(topics.values()),
    )
