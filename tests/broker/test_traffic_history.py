"""The last hour of a broker's traffic."""

import pytest

from broker.metrics import FOLLOWERS, BrokerCounts
from broker.traffic_history import BUSIEST, NO_TRAFFIC, TopicTraffic
from logstore.log_answers import AppendResult
from tests.broker.traffic_clock import MINUTE_SPANS, HandHistory


class Broker:
    def __init__(self):
        self.counts, self.topics = BrokerCounts(), {"orders", "idle"}
        self.history = HandHistory(self.counts, existing_topics=lambda: self.topics)

    def write(self, topic, records, size_bytes=100):
        self.counts.topic(topic).on_append(AppendResult(0, records - 1, size_bytes, -1))


@pytest.fixture
def broker():
    return Broker()


async def test_a_span_has_what_happened_since_the_last_one(broker):
    broker.write("orders", 10, 1_000)
    broker.counts.http_requests += 2
    broker.counts.on_answer(0, 0.0)
    broker.counts.on_answer(FOLLOWERS, 0.0)
    await broker.history.pass_spans()
    broker.counts.topic("orders").bytes_out += 7
    await broker.history.pass_spans()
    assert [span[1:6] for span in broker.history.recent_spans(60)] == [(5_000, 10, 1_000, 0, 3), (5_000, 0, 0, 7, 0)]
    assert len(broker.history.recent_spans(5)) == 1


async def test_internal_topics_are_counted_apart_whatever_users_call_theirs(broker):
    broker.write("__consumer_offsets", 25, 300)
    broker.write("__mine", 2)
    await broker.history.pass_spans()
    (span,) = broker.history.spans
    assert (span.records_in, span.internal_records_in, span.internal_bytes_in) == (27, 25, 300)


async def test_memory_is_bounded_by_an_hour(broker):
    broker.write("orders", 1)
    await broker.history.pass_spans(2 * 720)
    assert (len(broker.history.spans), len(broker.history.minutes)) == (720, 60)
    assert not any(minute.topics for minute in broker.history.minutes), "the record is older than an hour"


async def test_a_topic_that_falls_silent_leaves_the_recent_ones(broker):
    broker.write("orders", 10)
    assert (await broker.history.recent_topics()).topics == {"orders": TopicTraffic(10, 100, 0)}
    await broker.history.pass_spans(MINUTE_SPANS)
    assert (await broker.history.recent_topics()).topics == {}


async def test_a_topic_that_is_created_again_starts_at_zero(broker):
    broker.write("orders", 10)
    await broker.history.pass_spans(MINUTE_SPANS)
    broker.topics = {"idle"}
    await broker.history.recent_topics()
    broker.topics = {"orders", "idle"}
    broker.write("orders", 3)
    assert (await broker.history.recent_topics()).topics == {"orders": TopicTraffic(3, 100, 0)}


async def test_the_busiest_topics_of_each_minute_are_kept(broker):
    broker.topics = {f"t{number}" for number in range(BUSIEST + 2)}
    for number in range(BUSIEST + 1):
        broker.write(f"t{number}", 1, 1 + number)
    await broker.history.pass_spans(MINUTE_SPANS)
    minute = broker.history.minutes[-1]
    assert (len(minute.topics), minute.duration_ms) == (BUSIEST, 60_000)
    assert (minute.traffic("t0"), minute.traffic("t1")) == (None, TopicTraffic(1, 2, 0))
    broker.write("t0", 5)
    await broker.history.pass_spans(MINUTE_SPANS)
    minute = broker.history.minutes[-1]
    assert (minute.traffic("t0"), minute.traffic("t1")) == (TopicTraffic(5, 100, 0), NO_TRAFFIC)
