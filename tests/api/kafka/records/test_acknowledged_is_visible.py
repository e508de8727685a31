"""With acks=1 and one replica the next request finds the record, however slow the disk: as with Kafka."""

import threading
from collections.abc import Awaitable, Callable

import pytest

from logstore.log.log_sync import LogSync
from metadata.image import Topic
from tests.api.kafka.harness.messages import NOW_MS, fetch, fetched, produce, produced
from tests.api.kafka.harness.raw_client import RawClient
from wire.messages import ApiKey
from wire.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from wire.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic

SYNC_S = 0.05


@pytest.fixture(autouse=True)
def slow_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    sync = LogSync.run

    def run(one: LogSync) -> None:
        threading.Event().wait(SYNC_S)
        sync(one)

    monkeypatch.setattr(LogSync, "run", run)


async def latest(client: RawClient, topic: Topic) -> int:
    return await _listed(client, topic, -1)


async def at_a_time(client: RawClient, topic: Topic) -> int:
    return await _listed(client, topic, NOW_MS) + 1


async def _listed(client: RawClient, topic: Topic, timestamp: int) -> int:
    asked = ListOffsetsTopic(topic.name, [ListOffsetsPartition(0, -1, timestamp)])
    answer = await client.ask(ApiKey.LIST_OFFSETS, ListOffsetsRequest(-1, 0, [asked]))
    return answer.topics[0].partitions[0].offset


async def fetch_at_the_end(client: RawClient, topic: Topic) -> int:
    return fetched(await client.ask(ApiKey.FETCH, fetch(topic.topic_id, 0))).high_watermark


async def fetch_with_a_short_wait(client: RawClient, topic: Topic) -> int:
    return fetched(await client.ask(ApiKey.FETCH, fetch(topic.topic_id, 0, max_wait_ms=1))).high_watermark


async def delete_records(client: RawClient, topic: Topic) -> int:
    asked = DeleteRecordsTopic(topic.name, [DeleteRecordsPartition(0, -1)])
    answer = await client.ask(ApiKey.DELETE_RECORDS, DeleteRecordsRequest([asked], 30_000))
    return answer.topics[0].partitions[0].low_watermark


@pytest.mark.parametrize("end", [latest, at_a_time, fetch_at_the_end, fetch_with_a_short_wait, delete_records])
async def test_an_acknowledged_record_counts_for_the_next_request(
    cluster, client, end: Callable[[RawClient, Topic], Awaitable[int]]
):
    topic = await cluster.create("t")
    appended = produced(await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"v", acks=1)))
    other = await RawClient.connect(cluster.nodes[0].listener.port)
    assert await end(other, topic) == appended.base_offset + 1
