"""A connection keeps the partitions of a fetch without a session, and its client can't tell (S7, S17)."""

import asyncio
import random

import pytest
from msgspec import structs

from broker.access.identity import Identity
from metadata.access.access_state import AccessControl
from metadata.access.acls import Operation, ResourceType
from metadata.requests import ElectLeadersRequest, PartitionName, SetAccessControlRequest
from tests.api.kafka.harness.messages import fetch, fetched, produce, values
from tests.api.kafka.harness.raw_client import RawClient
from tests.api.kafka.harness.rights import CLOSED, allow, connect_as, set_acls
from tests.clusters import RealCluster
from tests.waiting import until
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.delete_topics import DeleteTopicsRequest
from wire.messages.fetch import FetchPartition, FetchRequest, FetchTopic

BY_NAME = 12
ALICE_READS = allow("alice", Operation.READ, ResourceType.TOPIC, "t")


@pytest.fixture(autouse=True)
def no_idle_checks(monkeypatch):
    """The tests call `check_deadlines` themselves."""
    monkeypatch.setattr("api.kafka.listener.CHECK_S", 600)


@pytest.fixture
async def closed(tmp_path):
    async with RealCluster(tmp_path, settings=CLOSED) as made:
        await made.create("t")
        await set_acls(made.nodes[0].node, ALICE_READS)
        yield made


def of_partitions(*indexes, **options):
    partitions = [FetchPartition(partition=index, partition_max_bytes=1 << 20) for index in indexes]
    return FetchRequest(**{"min_bytes": 1, "topics": [FetchTopic("t", partitions=partitions)]} | options)


async def ask(client, request):
    return await client.ask(ApiKey.FETCH, request, BY_NAME)


def connection_of(cluster):
    (connection,) = cluster.nodes[0].listener._connections
    return connection


def kept(cluster):
    return connection_of(cluster).kept_fetch_set._fetched


def watchers(cluster):
    return sum(map(len, cluster.nodes[0].node.purgatory._purgatory._watchers.values()))


async def test_each_response_has_the_partitions_of_its_own_request_in_their_order(cluster, client):
    await cluster.create("t", partitions=4)
    await ask(client, of_partitions(0))
    first, before = kept(cluster), watchers(cluster)
    for indexes in [(0, 1, 2), (0, 1, 2), (2, 0, 1), (3, 1), (1,), (), (0, 3)]:
        answer = await ask(client, of_partitions(*indexes, max_wait_ms=1))
        assert [one.partition_index for topic in answer.responses for one in topic.partitions] == list(indexes)
        assert first is kept(cluster)
        assert watchers(cluster) == before + len(indexes)


@pytest.mark.ci
async def test_a_kept_set_gives_the_responses_of_a_new_set(cluster, client, monkeypatch):
    """The requests differ in order, offsets and limits, repeat partitions, and leave records unread."""
    topic, chance = await cluster.create("t", partitions=4), random.Random(1)
    for index in [0, 1, 2] * 3:
        await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"v" * 100, partition=index))

    def any_partition():
        offset, max_bytes = chance.choice([0, 0, 0, 2, 3]), chance.choice([0, 200, 1 << 20])
        return FetchPartition(partition=chance.randrange(4), fetch_offset=offset, partition_max_bytes=max_bytes)

    def any_request():
        topics = [FetchTopic("t", partitions=[any_partition() for _ in range(chance.randrange(4))]) for _ in range(2)]
        limits = {"min_bytes": chance.choice([1, 1 << 20]), "max_bytes": chance.choice([1, 400, 1 << 20])}
        return FetchRequest(topics=topics, max_wait_ms=1, **limits)

    requests = [any_request() for _ in range(60)]
    with_kept_set = [await ask(client, request) for request in requests]
    monkeypatch.setattr(cluster.context.kept_partitions, "count_max", 0)
    assert with_kept_set == [await ask(client, request) for request in requests]


async def test_a_request_that_is_added_in_steps_gets_its_own_set(cluster, client, monkeypatch):
    """The ACLs could change between its steps."""
    monkeypatch.setattr("api.kafka.records.fetch.AT_ONCE", 2)
    await cluster.create("t", partitions=2)
    assert len((await ask(client, of_partitions(0, 1))).responses[0].partitions) == 2
    assert kept(cluster) is None


async def test_pipelined_fetches_each_wait_at_their_own_offset(cluster, client):
    await cluster.create("t")
    for offset in range(3):
        client.send(ApiKey.FETCH, fetch("t", offset, max_wait_ms=25_000), BY_NAME)
    writer = await RawClient.connect(cluster.nodes[0].listener.port)
    for value in (b"0", b"1", b"2"):
        await until(lambda: cluster.context.fetches.waiting_count)
        await writer.ask(ApiKey.PRODUCE, produce("t", value), 12)
        assert values(fetched(await client.answer(timeout_s=10))) == [value]


@pytest.mark.ci
@pytest.mark.parametrize("change", [{"isolation_level": 1}, {"rack_id": "b"}])
async def test_another_rack_or_isolation_level_gets_a_new_set(cluster, client, change):
    await cluster.create("t")
    await ask(client, fetch("t"))
    first = kept(cluster)
    await ask(client, structs.replace(fetch("t"), **change))
    assert kept(cluster) not in (None, first)


async def test_a_recreated_topic_is_looked_up_in_a_new_set(cluster, client):
    old = await cluster.create("t")
    await client.ask(ApiKey.PRODUCE, produce(old.topic_id, b"old"))
    assert values(fetched(await ask(client, fetch("t")))) == [b"old"]
    replica = cluster.nodes[0].node.replica(old.topic_id, 0)
    await client.ask(ApiKey.DELETE_TOPICS, DeleteTopicsRequest(topic_names=["t"], timeout_ms=30_000), 5)
    new = await cluster.create("t")
    await client.ask(ApiKey.PRODUCE, produce(new.topic_id, b"new"))
    first = kept(cluster)
    assert [partition.replica for partition in first] == [replica]
    assert values(fetched(await ask(client, fetch("t")))) == [b"new"]
    assert first is not kept(cluster)


async def test_the_leader_epoch_is_checked_in_each_request(cluster, client):
    await cluster.create("t")
    assert not fetched(await ask(client, fetch("t"))).error_code
    answer = await ask(client, fetch("t", current_leader_epoch=99))
    assert fetched(answer).error_code == ErrorCode.UNKNOWN_LEADER_EPOCH


@pytest.mark.parametrize("change", ["ACL", "login", "guarded topic"])
async def test_a_permission_that_ends_between_two_fetches_refuses_the_second(closed, change):
    node = closed.nodes[0].node
    alice = await connect_as(closed.nodes[0].listener, "alice")
    assert not fetched(await ask(alice, fetch("t"))).error_code
    assert kept(closed) is not None
    if change == "ACL":
        await set_acls(node)
    elif change == "login":
        connection_of(closed).identity = Identity("User:bob", "127.0.0.1")
    else:
        node.authorizer.guard_topic("t")
    assert fetched(await ask(alice, fetch("t"))).error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED


async def test_a_permission_that_ends_while_a_fetch_waits_for_memory_refuses_it(closed):
    alice = await connect_as(closed.nodes[0].listener, "alice")
    await ask(alice, fetch("t"))
    answers = closed.context.bytes_in_flight.answers
    answers.change(1 << 40)
    alice.send(ApiKey.FETCH, fetch("t"), BY_NAME)
    await until(lambda: closed.context.waiting_since_s is not None)
    await set_acls(closed.nodes[0].node)
    answers.change(-(1 << 40))
    assert fetched(await alice.answer()).error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED


async def test_while_acls_only_report_each_fetch_is_reported(closed, monkeypatch):
    node, reported = closed.nodes[0].node, []
    await node.admin(SetAccessControlRequest(control=AccessControl.REPORT), timeout_s=5)
    monkeypatch.setattr(type(node.authorizer._audit), "refused", lambda *what, **_: reported.append(what))
    bob = await connect_as(closed.nodes[0].listener, "bob")
    for _ in range(3):
        assert not fetched(await ask(bob, fetch("t"))).error_code
    assert len(reported) == 3


async def test_refused_partitions_are_not_kept(cluster, client):
    await ask(client, fetch("x" * 30_000))
    assert (kept(cluster), cluster.context.kept_partitions.count) == (None, 0)


async def test_beyond_the_limit_of_the_node_a_fetch_is_served_and_not_kept(cluster, client):
    await cluster.create("t", partitions=4)
    total, before = cluster.context.kept_partitions, watchers(cluster)
    total.count_max = 5
    other = await RawClient.connect(cluster.nodes[0].listener.port)
    for who, count, counted in [(client, 2, 3), (other, 2, 3), (other, 1, 5), (client, 3, 2)]:
        answer = await ask(who, of_partitions(*range(count), max_wait_ms=1))
        assert (len(answer.responses[0].partitions), total.count) == (count, counted)
    assert watchers(cluster) == before + 1


async def test_a_set_is_dropped_when_its_connection_stops_fetching_but_not_while_it_waits(cluster, client):
    await cluster.create("t")
    before, now_s = watchers(cluster), asyncio.get_running_loop().time()
    client.send(ApiKey.FETCH, fetch("t", max_wait_ms=25_000), BY_NAME)
    await until(lambda: cluster.context.fetches.waiting_count)
    connection = connection_of(cluster)
    for _ in range(3):
        connection.check_deadlines(now_s)
    client.send(ApiKey.PRODUCE, produce("t", b"v"), 12)
    assert values(fetched(await client.answer(timeout_s=10))) == [b"v"]
    connection.check_deadlines(now_s)
    assert kept(cluster) is not None
    connection.check_deadlines(now_s)
    assert (kept(cluster), connection.last_long_poll, watchers(cluster)) == (None, None, before)
    assert cluster.context.kept_partitions.count == 0


async def test_a_connection_that_closes_during_a_wait_leaves_nothing(cluster, client):
    await cluster.create("t")
    context, before = cluster.context, watchers(cluster)
    client.send(ApiKey.FETCH, fetch("t", max_wait_ms=25_000), BY_NAME)
    await until(lambda: context.fetches.waiting_count)
    client.close()
    await until(lambda: not context.fetches.waiting_count)
    assert (context.kept_partitions.count, watchers(cluster)) == (0, before)


@pytest.mark.ci
async def test_a_former_leader_refuses_the_next_fetch_and_names_its_successor(three):
    topic = await three.create("t", 1, 3)
    old = three.leader(topic)
    client = await RawClient.connect(old.listener.port)
    assert not fetched(await ask(client, fetch("t"))).error_code
    assert old.listener._context.kept_partitions.count == 2
    await until(lambda: len(old.node.image.topic("t").partitions[0].in_sync_replicas) == 3)
    new_id = next(node.broker_id for node in three.running_nodes if node is not old.node)
    names = (PartitionName(topic_id=topic.topic_id, partition=0),)
    await old.node.admin(ElectLeadersRequest(partitions=names, election="DESIGNATED", leader=new_id), timeout_s=30)
    await until(lambda: new_id == old.node.image.topic("t").partitions[0].leader)
    refused = fetched(await ask(client, fetch("t")))
    assert (refused.error_code, refused.current_leader.leader_id) == (ErrorCode.NOT_LEADER_OR_FOLLOWER, new_id)
