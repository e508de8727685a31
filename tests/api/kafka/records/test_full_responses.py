"""A response that is nearly full reads little that it does not return, and still gives its rest to small batches."""

import os
import random

import pytest

from logstore.storage import PosixStorage
from tests.api.kafka.harness.messages import batch, produce, produced
from tests.api.kafka.harness.raw_client import RawClient
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchTopic, ReplicaState
from wire.record_batch import iterate_batches

BY_NAME = 12
MIB = 1 << 20
SESSIONS = pytest.mark.parametrize("has_session", [False, True], ids=["no session", "session"])


class OrderedConsumer:
    """Fetches all partitions of topic `t`, and names them in the same order in every request."""

    def __init__(self, client: RawClient, partitions: int, *, has_session: bool, isolation_level: int = 0) -> None:
        self._client = client
        self._isolation_level = isolation_level
        self._session_id = 0
        self._session_epoch = 0 if has_session else -1
        self.offsets = [0] * partitions

    async def fetch(self, max_bytes: int) -> dict[int, int]:
        """Return the bytes of each partition that has got records, and move its offset past them."""
        partitions = [
            FetchPartition(partition=index, fetch_offset=offset, partition_max_bytes=MIB)
            for index, offset in enumerate(self.offsets)
        ]
        request = FetchRequest(
            min_bytes=1,
            max_bytes=max_bytes,
            isolation_level=self._isolation_level,
            session_id=self._session_id,
            session_epoch=self._session_epoch,
            topics=[FetchTopic("t", partitions=partitions)],
        )
        response = await self._client.ask(ApiKey.FETCH, request, BY_NAME)
        assert response.error_code == ErrorCode.NONE
        if self._session_epoch >= 0:
            assert response.session_id
            self._session_id = response.session_id
            self._session_epoch += 1
        sizes = {}
        for partition in response.responses[0].partitions:
            for found in iterate_batches(partition.records):
                self.offsets[partition.partition_index] = found.next_offset
                sizes[partition.partition_index] = len(partition.records)
        return sizes


async def write(client: RawClient, partition: int, value_bytes: int, *, count: int) -> int:
    """Write `count` batches of one record each, and return the size of a batch."""
    records = batch(bytes(value_bytes))
    for _ in range(count):
        response = await client.ask(ApiKey.PRODUCE, produce("t", records=records, partition=partition), BY_NAME)
        assert produced(response).error_code == ErrorCode.NONE
    return len(records)


def record_reads(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Return a list that gets the size of each further read of a file. No thread has to load a file's pages."""
    reads = []

    def pread(handle: int, size_bytes: int, position: int) -> bytes:
        reads.append(size_bytes)
        return os.pread(handle, size_bytes, position)

    monkeypatch.setattr(PosixStorage, "is_cached", lambda *_: True)
    monkeypatch.setattr(PosixStorage, "pread", staticmethod(pread))
    return reads


@SESSIONS
async def test_a_backlog_of_large_batches_is_read_from_the_disk_only_once(cluster, client, monkeypatch, has_session):
    await cluster.create("t", partitions=12)
    for partition in range(12):
        await write(client, partition, 600_000, count=2)
    reads = record_reads(monkeypatch)
    consumer = OrderedConsumer(client, 12, has_session=has_session)
    returned_bytes = 0
    for _ in range(8):
        returned_bytes += sum((await consumer.fetch(2_300_000)).values())
    assert consumer.offsets == [2] * 12
    assert returned_bytes <= sum(reads) <= 1.05 * returned_bytes


@pytest.mark.ci
@pytest.mark.parametrize(("partition_max_bytes", "count"), [(3 * MIB, 1), (4 * MIB, 2)])
async def test_a_follower_with_a_high_limit_causes_no_read_of_a_batch_above_it(
    three, monkeypatch, partition_max_bytes, count
):
    """The first batch of a response may exceed the limit, and no other."""
    topic = await three.create("t", partitions=6, replicas=3, max_message_bytes=str(5 * MIB))
    leader = three.leader(topic)
    led = [index for index, state in enumerate(topic.partitions) if state.leader == leader.node.broker_id]
    client = await RawClient.connect(leader.listener.port)
    sizes = [await write(client, index, 3 * MIB, count=1) for index in led]
    followers = [running for running in three.nodes if running is not leader]
    follower = ReplicaState(followers[0].node.broker_id, followers[0].node.broker_epoch)
    for running in followers:
        await running.stop()
    partitions = [
        FetchPartition(
            partition=index,
            current_leader_epoch=leader.node.replica(topic.topic_id, index).leader_epoch,
            partition_max_bytes=partition_max_bytes,
        )
        for index in led
    ]
    topics = [FetchTopic(topic_id=topic.topic_id, partitions=partitions)]
    reads = record_reads(monkeypatch)
    response = await client.ask(ApiKey.FETCH, FetchRequest(replica_state=follower, min_bytes=1, topics=topics))
    returned = [len(partition.records) for partition in response.responses[0].partitions]
    assert returned == sizes[:count] + [0] * (2 - count)
    assert sum(reads) <= 1.05 * sum(returned)


@SESSIONS
@pytest.mark.parametrize("seed", range(3))
async def test_small_batches_behind_a_backlog_of_large_ones_get_into_every_response(cluster, client, seed, has_session):
    """Only two large batches fit into a response, and the large backlog outlasts the test."""
    chance = random.Random(seed)
    fetches = 4
    large_bytes = chance.randrange(20_000, 300_000)
    is_small = [False] * 3 + [chance.random() < 0.5 for _ in range(4)] + [True]
    await cluster.create("t", partitions=len(is_small))
    small = [partition for partition in range(len(is_small)) if is_small[partition]]
    for partition in set(range(len(is_small))) - set(small):
        await write(client, partition, large_bytes, count=2 * fetches + 1)
    consumer = OrderedConsumer(client, len(is_small), has_session=has_session, isolation_level=seed % 2)
    for _ in range(fetches):
        written = {partition: await write(client, partition, chance.randrange(500), count=1) for partition in small}
        sizes = await consumer.fetch(2 * large_bytes + chance.randrange(5_000, large_bytes))
        assert {partition: sizes.get(partition) for partition in small} == written
