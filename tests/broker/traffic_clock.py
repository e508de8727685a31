"""A broker's traffic history by a clock that the test moves."""

from broker.traffic_history import SPAN_MS, TrafficHistory
from metadata.topic_names import INTERNAL_TOPICS

MINUTE_SPANS = 60_000 // SPAN_MS


class HandClock:
    """Begins at a full minute."""

    def __init__(self):
        self.ms = 1_800_000_000_000

    def wall_ms(self):
        return self.ms

    def monotonic_ms(self):
        return float(self.ms)


class HandHistory(TrafficHistory):
    def __init__(self, counts, *, existing_topics):
        self.clock = HandClock()
        super().__init__(counts, self.clock, existing_topics=existing_topics, is_internal=INTERNAL_TOPICS.__contains__)

    async def pass_spans(self, count=1):
        for _ in range(count):
            self.clock.ms += SPAN_MS
            await self.end_span()
