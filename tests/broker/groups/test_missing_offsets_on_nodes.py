"""A Kafka consumer finds an offset in added and in empty partitions (G9), on a real node."""

from contextlib import closing

import pytest
from msgspec import structs

from broker.groups.consumer_protocol import encode_assignment
from broker.groups.offsets import TopicPartition
from broker.now_or_later import result_of
from tests.api.kafka.harness.group_requests import commit, coordinator, joining, syncing
from tests.api.kafka.harness.raw_client import RawClient
from tests.cli.backups.sites import records, running_site
from tests.waiting import until
from wire.messages import ApiKey
from wire.messages.leave_group import LeaveGroupRequest
from wire.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestTopic

pytestmark = pytest.mark.ci


@pytest.fixture
async def site(tmp_path):
    """Partitions 0 and 1 of `t` have three records, 2 never had any, and those of 3 are deleted."""
    async with running_site(tmp_path / "site", settings=["group.initial.rebalance.delay.ms=0"]) as site:
        await site.create(partitions=4)
        for partition in (0, 1, 3):
            await site.write(records(b"a", b"b", b"c"), partition=partition)
        await trim(site, 3)
        yield site


@pytest.fixture
async def kafka(site):
    with closing(await RawClient.connect(site.cluster.nodes[0].clients.port)) as kafka:
        yield kafka


async def trim(site, partition):
    await site.http("POST", f"/topics/t/partitions/{partition}/records:trim", json={"before_offset": 3})


def stored(site):
    return {partition.partition: at.offset for partition, at in site.node.groups.group("g").offsets}


async def fetched(kafka, count):
    request = OffsetFetchRequest("g", [OffsetFetchRequestTopic("t", list(range(count)))])
    (topic,) = (await kafka.ask(ApiKey.OFFSET_FETCH, request, 7)).topics
    return [partition.committed_offset for partition in topic.partitions]


async def stable(kafka):
    """Join as the only member, which gets all partitions."""
    await coordinator(kafka)
    joined = await kafka.ask(ApiKey.JOIN_GROUP, structs.replace(joining(), session_timeout_ms=300_000), 3)
    assignment = encode_assignment(TopicPartition("t", index) for index in range(4))
    await kafka.ask(ApiKey.SYNC_GROUP, syncing(joined, assignment), 3)
    return joined


async def commit_as(kafka, joined, offset):
    await commit(kafka, offset, generation=joined.generation_id, member=joined.member_id)


async def test_member_that_leaves_after_its_first_commit_gets_offsets_in_empty_and_added_partitions(site, kafka):
    joined = await stable(kafka)
    assert await fetched(kafka, 4) == [-1, -1, -1, -1]
    await commit_as(kafka, joined, 2)
    await kafka.ask(ApiKey.LEAVE_GROUP, LeaveGroupRequest("g", joined.member_id), 2)
    await until(lambda: len(stored(site)) == 3)
    assert await fetched(kafka, 4) == [2, -1, 0, 3]

    await site.http("PATCH", "/topics/t", json={"partitions_count": 6})
    assert await fetched(kafka, 7) == [2, -1, 0, 3, 0, 0, -1]
    await until(lambda: len(stored(site)) == 5)
    assert stored(site) == {0: 2, 2: 0, 3: 3, 4: 0, 5: 0}


async def test_partition_that_becomes_empty_under_a_member_gets_its_end(site, kafka):
    await commit_as(kafka, await stable(kafka), 2)
    await until(lambda: len(stored(site)) == 3)
    await trim(site, 1)
    await site.node.coordinators.lag_watch.take_round()
    await until(lambda: len(stored(site)) == 4)
    assert stored(site) == {0: 2, 1: 3, 2: 0, 3: 3}


async def test_offset_that_is_deleted_right_after_the_last_leave_stays_deleted(site, kafka):
    joined = await stable(kafka)
    await commit_as(kafka, joined, 2)
    await until(lambda: len(stored(site)) == 3)
    groups = site.node.groups
    left = groups.leave("g", [(joined.member_id, None)])
    deleted = groups.delete_offsets("g", [TopicPartition("t", 2)], None)
    await result_of(left)
    await result_of(deleted)
    for count in (5, 6):  # the second offset comes in a later pass than the leave
        await site.http("PATCH", "/topics/t", json={"partitions_count": count})
        await until(lambda count=count: count - 1 in stored(site))
    assert stored(site) == {0: 2, 3: 3, 4: 0, 5: 0}
