"""Keeps this broker's traffic of the last hour, by reading its counters every few seconds.

Writes and reads have no extra cost, because they only add to `BrokerCounts`. Memory is bounded: the history has one
`Span` for each `SPAN_MS`, and the `BUSIEST` topics of each minute. Spans end at the same time on all brokers, as far as
their clocks agree.
"""

from __future__ import annotations

import asyncio
from collections import deque
from heapq import nlargest
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Mapping

    from broker.clock import Clock
    from broker.metrics import BrokerCounts

HOUR_MS: Final = 3_600_000
SPAN_MS: Final = 5_000
MARK_SPANS: Final = 4
"""After how many spans the counts of all topics are read. Such a reading is a *mark*.

A topic's current rate is measured from the second-latest mark, so it covers the last 20 to 40 s.
"""
MINUTE_MARKS: Final = 3
BUSIEST: Final = 100
AT_ONCE: Final = 1_000
"""How many topics' counts are read before other work on the loop may run."""


class TopicTraffic(NamedTuple):
    records_in: int
    bytes_in: int
    bytes_out: int


NO_TRAFFIC: Final = TopicTraffic(0, 0, 0)


class Span(NamedTuple):
    """The traffic of the whole broker between two readings of its counters."""

    ended_ms: int
    """The wall time at which the span ended."""
    duration_ms: float
    records_in: int
    bytes_in: int
    bytes_out: int
    requests: int
    """The number of requests from clients, over Kafka's protocol and HTTP."""
    internal_records_in: int
    """The part of `records_in` that was written to internal topics."""
    internal_bytes_in: int


class TopicsSpan(NamedTuple):
    """The traffic of each topic between two readings of the counters. Topics without traffic are left out."""

    ended_ms: int
    duration_ms: float
    topics: Mapping[str, TopicTraffic]
    has_all: bool = True
    """False if `topics` has only the busiest topics."""

    def traffic(self, topic: str) -> TopicTraffic | None:
        """Return the topic's traffic; None if it was not among the busiest, and so is not known."""
        return self.topics.get(topic, NO_TRAFFIC if self.has_all else None)


class _Mark(NamedTuple):
    """The counts of all topics at one time."""

    at_ms: float
    topics: Mapping[str, TopicTraffic]


class TrafficHistory:
    def __init__(
        self,
        counts: BrokerCounts,
        clock: Clock,
        *,
        existing_topics: Callable[[], Container[str]],
        is_internal: Callable[[str], bool],
    ) -> None:
        self.spans: Final = deque[Span](maxlen=HOUR_MS // SPAN_MS)
        self.minutes: Final = deque[TopicsSpan](maxlen=HOUR_MS // (SPAN_MS * MARK_SPANS * MINUTE_MARKS))
        self._counts = counts
        self._clock = clock
        self._existing_topics = existing_topics
        self._is_internal = is_internal
        self._read_ms = clock.monotonic_ms()
        self._totals = self._read_totals()
        self._marks: Final = deque([_Mark(self._read_ms, {})], maxlen=MINUTE_MARKS + 1)

    async def run(self) -> None:
        """Read the counts for as long as the node runs."""
        while True:
            past_ms = (self._clock.wall_ms() + SPAN_MS // 2) % SPAN_MS
            await asyncio.sleep((SPAN_MS * 3 // 2 - past_ms) / 1000)  # to the next end that is half a span away
            await self.end_span()

    async def end_span(self) -> None:
        """End the current span: read the counters, and record how much they have grown."""
        now_ms = self._clock.monotonic_ms()
        ended_ms = self._clock.wall_ms()
        number = round(ended_ms / SPAN_MS)
        before, self._totals = self._totals, self._read_totals()
        changes = (now - then for now, then in zip(self._totals, before, strict=True))
        self.spans.append(Span(ended_ms, now_ms - self._read_ms, *changes))
        self._read_ms = now_ms
        if number % MARK_SPANS == 0:
            self._marks.append(await self._read_topics())
            if number % (MARK_SPANS * MINUTE_MARKS) == 0:
                minute = _between(self._marks[0], self._marks[-1], ended_ms)
                busiest = nlargest(BUSIEST, minute.topics.items(), key=lambda topic_counts: sum(topic_counts[1][1:]))
                self.minutes.append(minute._replace(topics=dict(busiest), has_all=len(minute.topics) <= BUSIEST))

    def recent_spans(self, seconds: int) -> list[Span]:
        """Return the spans that ended in the last seconds, the oldest first."""
        since_ms = self._clock.wall_ms() - 1000 * seconds
        return [span for span in self.spans if span.ended_ms > since_ms]

    async def recent_topics(self) -> TopicsSpan:
        """Return the traffic of each topic in the last 20 to 40 seconds."""
        mark = self._marks[max(0, len(self._marks) - 2)]
        return _between(mark, await self._read_topics(), self._clock.wall_ms())

    def _read_totals(self) -> tuple[int, ...]:
        total = self._counts.total
        internal = self._counts.internal(self._is_internal)
        traffic = total("messages_in"), total("bytes_in"), total("bytes_out")
        return *traffic, self._counts.client_requests, internal.messages_in, internal.bytes_in

    async def _read_topics(self) -> _Mark:
        at_ms = self._clock.monotonic_ms()
        last = self._marks[-1].topics
        counted = list(self._counts.by_topic(self._existing_topics()).items())
        found = dict[str, TopicTraffic]()
        for start in range(0, len(counted), AT_ONCE):
            for name, counts in counted[start : start + AT_ONCE]:
                if counts.is_used:
                    now = TopicTraffic(counts.messages_in, counts.bytes_in, counts.bytes_out)
                    found[name] = (
                        last[name] if last.get(name) == now else now
                    )  # one value for all marks of an idle topic
            if start + AT_ONCE < len(counted):
                await asyncio.sleep(0)
        return _Mark(at_ms, found)


def _between(first: _Mark, last: _Mark, ended_ms: int) -> TopicsSpan:
    topics = {}
    for name, now in last.topics.items():
        then = first.topics.get(name, NO_TRAFFIC)
        if now != then:
            is_new = now < then  # deleted and created again
            topics[name] = now if is_new else TopicTraffic(*(a - b for a, b in zip(now, then, strict=True)))
    return TopicsSpan(ended_ms, last.at_ms - first.at_ms, topics)
