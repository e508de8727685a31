"""Readers with read_committed stop at the last stable offset, wait for it, and learn what was aborted (T1)."""

import asyncio

import pytest

from broker.replication.fetched import visible_batches
from broker.replication.replica import ACKS_ALL
from logstore.append_rules import check_append
from tests.api.kafka.harness.messages import NOW_MS, batch, fetch, fetched, values
from wire.errors import RefusedError
from wire.markers import Marker
from wire.messages import ApiKey
from wire.messages.describe_producers import ActiveProducer, DescribeProducersRequest, DescribeProducersTopic
from wire.messages.fetch import AbortedTransaction, FetchRequest
from wire.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic

ABORT = Marker(7, 0, commits=False, coordinator_epoch=3)


def transactional(value: bytes, sequence: int = 0) -> bytearray:
    return bytearray(batch(value, producer_id=7, producer_epoch=0, base_sequence=sequence, is_transactional=True))


@pytest.fixture
async def replica(cluster):
    """A leader with an open transaction at offset 0, and a plain record after it."""
    topic = await cluster.create("t")
    found = cluster.leader(topic).node.replica(topic.topic_id, 0)
    await found.append(transactional(b"open"), acks=ACKS_ALL, timeout_ms=20_000, in_transaction=True)
    await found.append(bytearray(batch(b"plain")), acks=ACKS_ALL, timeout_ms=20_000)
    return found


async def test_a_session_waits_without_reading_until_the_marker_is_committed(replica, client):
    first = await client.ask(ApiKey.FETCH, fetch("t", isolation_level=1, session_epoch=0), 12)
    data = fetched(first)
    assert (data.high_watermark, data.last_stable_offset, values(data)) == (2, 0, [])

    def again(epoch, wait_ms):
        return FetchRequest(
            isolation_level=1, session_id=first.session_id, session_epoch=epoch, min_bytes=1, max_wait_ms=wait_ms
        )

    reads = replica.counts.fetches
    assert list((await client.ask(ApiKey.FETCH, again(1, 30), 12)).responses) == []
    assert replica.counts.fetches <= reads + 1
    client.send(ApiKey.FETCH, again(2, 60_000), 12)
    await replica.append(bytearray(batch(b"later")), acks=ACKS_ALL, timeout_ms=20_000)
    replica.append_marker(ABORT)
    data = fetched(await client.answer())
    assert (data.last_stable_offset, data.aborted_transactions) == (4, [AbortedTransaction(7, 0)])
    assert values(data)[:3] == [b"open", b"plain", b"later"]


async def test_each_request_of_a_session_has_its_own_isolation(replica, client):
    first = await client.ask(ApiKey.FETCH, fetch(replica.topic, isolation_level=1, session_epoch=0), 12)
    data = fetched(await client.ask(ApiKey.FETCH, FetchRequest(session_id=first.session_id, session_epoch=1), 12))
    assert (values(data), data.last_stable_offset, data.aborted_transactions) == ([b"open", b"plain"], 0, None)


async def test_a_long_poll_of_one_replica_ends_with_the_marker(replica):
    waiting = asyncio.ensure_future(replica.fetch(0, max_bytes=1000, timeout_ms=60_000, committed_only=True))
    await replica.append(transactional(b"more", 1), acks=ACKS_ALL, timeout_ms=20_000, in_transaction=True)
    replica.append_offsets(transactional(b"offsets", -1))
    replica.append_marker(ABORT)
    assert [one.base_offset for one in visible_batches(await waiting)] == [1]


async def test_offsets_and_producers_show_the_open_transaction(replica, client):
    for isolation_level, timestamp, offset in ((0, -1, 2), (1, -1, 0), (0, NOW_MS, 0), (1, NOW_MS, -1), (1, -3, -1)):
        topics = [ListOffsetsTopic("t", [ListOffsetsPartition(timestamp=timestamp)])]
        request = ListOffsetsRequest(replica_id=-1, isolation_level=isolation_level, topics=topics)
        assert (await client.ask(ApiKey.LIST_OFFSETS, request, 9)).topics[0].partitions[0].offset == offset
    replica.append_marker(ABORT._replace(producer_id=8))
    answer = await client.ask(ApiKey.DESCRIBE_PRODUCERS, DescribeProducersRequest([DescribeProducersTopic("t", [0])]))
    writing, fenced = answer.topics[0].partitions[0].active_producers
    assert writing == ActiveProducer(7, 0, 0, NOW_MS, -1, 0)
    assert fenced == ActiveProducer(8, 0, -1, fenced.last_timestamp, 3, -1)


@pytest.mark.ci
async def test_unverified_batches_are_refused_and_markers_are_admitted_as_other_writes(replica):
    buffer = transactional(b"unverified", 1)
    for checked in (None, check_append(buffer, replica.log.config, now_ms=NOW_MS)):
        with pytest.raises(RefusedError, match="needs a transactional id"):
            replica.append_now(buffer, acks=ACKS_ALL, checked=checked)
    replica.hold_writes(object())
    with pytest.raises(RefusedError, match="hands t-0 over"):
        replica.append_marker(ABORT)
    assert replica.log.log_end_offset == 2
