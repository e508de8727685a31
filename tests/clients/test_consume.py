"""Real clients read from any offset."""

import pytest

from tests.clients.calls import produce, read
from tests.clients.records import now_ms, numbered, record, values
from tests.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.mark.feature("seek")
def test_reading_begins_at_any_offset(client, topics):
    topic = topics.new()
    for part in range(5):
        produce(client, topic, numbered(range(100 * part, 100 * part + 100)), compression="gzip")
    for offset in (0, 1, 99, 100, 250, 499):
        found = read(client, topic, min(120, 500 - offset), offset=offset)
        assert values(found) == list(range(offset, offset + len(found)))
        assert [one["o"] for one in found] == list(range(offset, offset + len(found)))


@pytest.mark.feature("times")
def test_offsets_are_found_by_time(client, topics):
    if not client.sets_time:
        pytest.skip("cannot: writes no times of its own; it finds offsets by time")
    topic = topics.new()
    began_ms = now_ms() - 60_000  # franz-go gives up records that are older than its delivery timeout
    times = [began_ms + 1000 * number for number in range(50)]
    produce(client, topic, [record(b"v", timestamp=timestamp) for timestamp in times])
    assert client.call("ends", topic=topic, partition=0) == [0, 50]

    def offset_at(timestamp):
        return client.call("offset_for_time", topic=topic, partition=0, timestamp=timestamp)

    assert [offset_at(timestamp) for timestamp in (began_ms, times[20], times[20] + 1)] == [0, 20, 21]


@pytest.mark.feature("compacted")
def test_a_compacted_topic_is_read_past_its_empty_batches(client, clients, topics):
    """Each batch fills a segment, and stays on disk without its record, since it is the last of its producer."""
    topic = topics.new(cleanup_policy="compact", segment_bytes="1000", min_cleanable_dirty_ratio="0")
    staying = [4, 9, 10]
    for number in range(11):
        written = record(b"%08d" % number + bytes(800), key=b"%d" % number if number in (4, 10) else b"replaced")
        produce(clients.usual("confluent-kafka"), topic, [written], idempotent=True)
    wait_until(lambda: topics.ask(f"/{topic}/partitions/0")["size_bytes"] < 3500, "it is compacted", timeout_s=90)
    for offset, expected in ((0, staying), (6, staying[1:])):
        found = read(client, topic, len(expected), offset=offset)
        assert values(found) == [one["o"] for one in found] == expected


@pytest.mark.feature("pause")
def test_a_paused_partition_is_silent_until_it_is_resumed(client, topics):
    topic = topics.new(partitions=2)
    for partition in (0, 1):
        produce(client, topic, numbered(range(200), partition=partition))
    found = client.call("read_paused", topic=topic, count=200)
    assert [(one["p"], one["o"]) for one in found["while_paused"]] == [(1, number) for number in range(200)]
    assert [(one["p"], one["o"]) for one in found["after_resume"]] == [(0, number) for number in range(200)]
