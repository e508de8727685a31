"""Clients do what ACLs allow them: see test_rights_matrix.py for every API."""

import asyncio

import pytest

from api.kafka.rights.operations import ALL_CLUSTER_OPERATIONS, ALL_TOPIC_OPERATIONS
from api.kafka.rights.rights import Rights
from api.kafka.settings import KafkaSettings
from broker.access.read_rights import ReadRights
from metadata.access.acls import Operation, ResourceType
from tests.api.kafka.harness.messages import fetch, fetched, produce, produced, values
from tests.api.kafka.harness.rights import CLOSED, allow, connect_as, coordinate, deny, set_acls
from tests.api.kafka.login.logins import create_user
from tests.clusters import RealCluster
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from wire.messages.create_topics import CreatableTopic, CreateTopicsRequest
from wire.messages.describe_cluster import DescribeClusterRequest
from wire.messages.fetch import FetchRequest
from wire.messages.find_coordinator import FindCoordinatorRequest
from wire.messages.init_producer_id import InitProducerIdRequest
from wire.messages.metadata import OPERATIONS_NOT_REQUESTED, MetadataRequest, MetadataRequestTopic
from wire.messages.offset_commit import OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic
from wire.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestGroup

REFUSED = ErrorCode.TOPIC_AUTHORIZATION_FAILED
READ, WRITE = Operation.READ, Operation.WRITE
TOPIC = ResourceType.TOPIC


@pytest.fixture
def settings() -> KafkaSettings:
    return KafkaSettings(creates_topics=True)


@pytest.fixture
async def cluster(tmp_path, settings):
    """One node, which applies ACLs."""
    async with RealCluster(tmp_path, settings=CLOSED, kafka=settings) as made:
        yield made


async def test_a_request_is_answered_for_the_topics_that_the_client_may_use(cluster):
    node = cluster.nodes[0].node
    await cluster.create("orders")
    await cluster.create("secrets")
    await set_acls(node, allow("alice", WRITE, TOPIC, "orders"), allow("alice", WRITE, TOPIC, "nothing"))
    alice = await connect_as(cluster.nodes[0].listener, "alice")
    request = produce("orders", b"1")
    request.topic_data.extend(produce("secrets", b"2").topic_data + produce("nothing", b"3").topic_data)
    answer = await alice.ask(ApiKey.PRODUCE, request, 12)
    codes = {topic.name: topic.partition_responses[0].error_code for topic in answer.responses}
    assert codes == {"orders": 0, "secrets": REFUSED, "nothing": ErrorCode.UNKNOWN_TOPIC_OR_PARTITION}
    root = await connect_as(cluster.nodes[0].listener, "root")
    assert not (await root.ask(ApiKey.FETCH, fetch("secrets"), 12)).responses[0].partitions[0].records


@pytest.mark.ci
async def test_only_consumers_that_may_have_lost_a_right_are_checked_again(cluster, monkeypatch):
    node, checked = cluster.nodes[0].node, []
    topic = await cluster.create("orders")
    await set_acls(node, allow("alice", READ, TOPIC, "*"))
    alice = await connect_as(cluster.nodes[0].listener, "alice")
    assert (await alice.ask(ApiKey.FETCH, fetch(topic.topic_id, session_epoch=0))).session_id
    monkeypatch.setattr(ReadRights, "check", lambda _, identity, __: checked.append(identity.principal))
    await create_user(node, "bob", "hidden")
    await set_acls(node, allow("alice", READ, TOPIC, "*"), allow("bob", READ, TOPIC, "*"))
    await set_acls(node, allow("alice", READ, TOPIC, "*"), deny("bob", READ, TOPIC, "*"))
    assert checked == []
    await set_acls(node)
    assert checked == ["User:alice"]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("version", [3, 6])
async def test_a_refused_client_does_not_create_the_offsets_topic(cluster, version):
    alice = await connect_as(cluster.nodes[0].listener, "alice")
    answer = await alice.ask(ApiKey.FIND_COORDINATOR, FindCoordinatorRequest("g", coordinator_keys=["g"]), version)
    found = answer if version < 4 else answer.coordinators[0]
    assert found.error_code == ErrorCode.GROUP_AUTHORIZATION_FAILED
    assert not cluster.nodes[0].node.image.topics


async def test_a_refused_write_without_acks_closes_the_connection_after_the_allowed_ones(cluster):
    node = cluster.nodes[0].node
    await cluster.create("orders")
    await set_acls(node, allow("alice", WRITE, TOPIC, "orders"))
    alice = await connect_as(cluster.nodes[0].listener, "alice")
    request = produce("orders", b"1", acks=0)
    request.topic_data.extend(produce("secrets", b"2").topic_data)
    alice.send(ApiKey.PRODUCE, request, 12)
    assert await alice.closed() == b""
    root = await connect_as(cluster.nodes[0].listener, "root")
    assert values(fetched(await root.ask(ApiKey.FETCH, fetch("orders", max_wait_ms=9_000), 12))) == [b"1"]


@pytest.mark.sampled(2)
@pytest.mark.parametrize("version", [12, 18], ids=["by name", "by id"])
@pytest.mark.parametrize("with_session", [False, True])
async def test_a_waiting_fetch_ends_when_its_right_does(cluster, version, with_session):
    node = cluster.nodes[0].node
    topic = await cluster.create("orders")
    key = topic.topic_id if version >= 13 else "orders"
    await set_acls(node, allow("alice", READ, TOPIC, "*"))
    alice = await connect_as(cluster.nodes[0].listener, "alice")
    session_id = 0
    if with_session:
        answer = await alice.ask(ApiKey.FETCH, fetch(key, session_epoch=0), version)
        session_id = answer.session_id
        assert session_id
    waits = {"max_wait_ms": 25_000, "min_bytes": 1}
    waiting = FetchRequest(session_id=session_id, session_epoch=1, **waits) if with_session else fetch(key, 0, **waits)
    alice.send(ApiKey.FETCH, waiting, version)
    asked = asyncio.ensure_future(alice.answer(timeout_s=10))
    await set_acls(node, allow("alice", READ, TOPIC, "*"), deny("alice", READ, TOPIC, "orders"))
    assert fetched(await asked).error_code == REFUSED

    if with_session:  # it names no topics, and asks for them each time
        following = [FetchRequest(session_id=session_id, session_epoch=epoch, min_bytes=1) for epoch in (2, 3, 4)]
        assert fetched(await alice.ask(ApiKey.FETCH, following[0], version)).error_code == REFUSED
        root = await connect_as(cluster.nodes[0].listener, "root")
        assert not produced(await root.ask(ApiKey.PRODUCE, produce("orders", b"1"), 12)).error_code
        assert fetched(await alice.ask(ApiKey.FETCH, following[1], version)).error_code == REFUSED
        await set_acls(node, allow("alice", READ, TOPIC, "*"))
        assert values(fetched(await alice.ask(ApiKey.FETCH, following[2], version))) == [b"1"]


async def test_a_fetch_session_belongs_to_who_made_it(cluster):
    await cluster.create("orders")
    root = await connect_as(cluster.nodes[0].listener, "root")
    answer = await root.ask(ApiKey.FETCH, fetch("orders", session_epoch=0), 12)
    await set_acls(cluster.nodes[0].node, allow("alice", READ, TOPIC, "*"))
    alice = await connect_as(cluster.nodes[0].listener, "alice")
    stolen = await alice.ask(ApiKey.FETCH, FetchRequest(session_id=answer.session_id, session_epoch=1), 12)
    assert stolen.error_code == ErrorCode.FETCH_SESSION_ID_NOT_FOUND


# -- metadata


async def described(client, *topics: MetadataRequestTopic, version: int = 12, **options):
    """Code and operations of each topic, by name."""
    request = MetadataRequest(topics=list(topics), include_topic_authorized_operations=True, **options)
    answer = await client.ask(ApiKey.METADATA, request, version)
    return {topic.name: (topic.error_code, topic.topic_authorized_operations) for topic in answer.topics}


async def test_a_missing_topic_is_created_only_for_who_may_create_it(cluster):
    node = cluster.nodes[0].node
    alice = await connect_as(cluster.nodes[0].listener, "alice")
    await set_acls(node, allow("alice", READ, TOPIC, "*"), allow("alice", Operation.CREATE, TOPIC, "mine"))
    asked = [MetadataRequestTopic(name=name) for name in ("mine", "theirs")]
    answer = await described(alice, *asked)
    assert answer["theirs"][0] == REFUSED
    assert answer["mine"][0] != ErrorCode.TOPIC_AUTHORIZATION_FAILED
    assert set(node.image.topic_ids) == {"mine"}
    answer = await described(alice, asked[1], allow_auto_topic_creation=False)
    assert answer["theirs"][0] == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "she may know that there is none"


async def test_metadata_says_what_the_client_may_do(cluster):
    await cluster.create("orders")
    asked = MetadataRequestTopic(name="orders")
    alice = await connect_as(cluster.nodes[0].listener, "alice")
    await set_acls(cluster.nodes[0].node, allow("alice", READ, TOPIC, "orders"))
    assert await described(alice, asked) == {"orders": (0, 1 << READ | 1 << Operation.DESCRIBE)}
    root = await connect_as(cluster.nodes[0].listener, "root")
    assert await described(root, asked) == {"orders": (0, ALL_TOPIC_OPERATIONS)}
    both = MetadataRequest(include_cluster_authorized_operations=True)
    assert (await root.ask(ApiKey.METADATA, both, 9)).cluster_authorized_operations == ALL_CLUSTER_OPERATIONS
    assert (await alice.ask(ApiKey.METADATA, both, 9)).cluster_authorized_operations == 0
    of_cluster = DescribeClusterRequest(include_cluster_authorized_operations=True)
    assert (await alice.ask(ApiKey.DESCRIBE_CLUSTER, of_cluster)).cluster_authorized_operations == 0


async def test_a_topic_id_has_the_permissions_of_its_topics_name(cluster):
    topics = [await cluster.create(name) for name in ("orders", "secrets")]
    alice = await connect_as(cluster.nodes[0].listener, "alice")
    await set_acls(
        cluster.nodes[0].node, allow("alice", Operation.ALL, TOPIC, "*"), deny("alice", Operation.ALL, TOPIC, "secrets")
    )
    found = await described(alice, *(MetadataRequestTopic(topic_id=one.topic_id, name=None) for one in topics))
    assert {name: code for name, (code, _) in found.items()} == {"orders": 0, None: REFUSED}


async def test_a_name_beside_an_id_opens_no_other_topic(cluster):
    topic = await cluster.create("secrets")
    await cluster.create("orders")
    alice = await connect_as(cluster.nodes[0].listener, "alice")
    await set_acls(cluster.nodes[0].node, allow("alice", Operation.ALL, TOPIC, "orders"))
    assert await described(alice, MetadataRequestTopic(topic_id=topic.topic_id, name="orders")) == {
        None: (REFUSED, OPERATIONS_NOT_REQUESTED)
    }


# -- other answers that say more to some


async def test_only_who_may_describe_configs_sees_those_of_a_new_topic(cluster):
    alice = await connect_as(cluster.nodes[0].listener, "alice")
    create, describe = Operation.CREATE, Operation.DESCRIBE_CONFIGS
    await set_acls(cluster.nodes[0].node, allow("alice", create, TOPIC, "*"), allow("alice", describe, TOPIC, "b"))
    request = CreateTopicsRequest([CreatableTopic(name, 1, 1) for name in ("a", "b")])
    closed, shown = (await alice.ask(ApiKey.CREATE_TOPICS, request, 7)).topics
    assert (closed.error_code, closed.topic_config_error_code, closed.num_partitions, closed.configs) == (
        0,
        REFUSED,
        -1,
        [],
    )
    assert (shown.error_code, shown.topic_config_error_code, shown.num_partitions) == (0, 0, 1)
    assert shown.configs


@pytest.mark.sampled(1)
@pytest.mark.parametrize("version", [7, 9])
async def test_offsets_of_all_topics_are_those_of_topics_that_the_client_may_describe(cluster, version):
    node = cluster.nodes[0].node
    await coordinate(node)
    root = await connect_as(cluster.nodes[0].listener, "root")
    for name in ("orders", "secrets"):
        await cluster.create(name)
        topic = OffsetCommitRequestTopic(name, partitions=[OffsetCommitRequestPartition(0, 5)])
        answer = await root.ask(ApiKey.OFFSET_COMMIT, OffsetCommitRequest("billing", topics=[topic]), 9)
        assert answer.topics[0].partitions[0].error_code == 0
    alice = await connect_as(cluster.nodes[0].listener, "alice")
    group = ResourceType.GROUP
    await set_acls(node, allow("alice", READ, TOPIC, "orders"), allow("alice", Operation.DESCRIBE, group, "billing"))
    if version < 8:
        answer = await alice.ask(ApiKey.OFFSET_FETCH, OffsetFetchRequest("billing", topics=None), version)
    else:
        one = OffsetFetchRequestGroup("billing", topics=None)
        other = OffsetFetchRequestGroup("other", topics=None)
        answer = await alice.ask(ApiKey.OFFSET_FETCH, OffsetFetchRequest(groups=[other, one]), version)
        refused, answer = answer.groups
        assert (refused.group_id, refused.error_code) == ("other", ErrorCode.GROUP_AUTHORIZATION_FAILED)
    assert [(topic.name, topic.partitions[0].committed_offset) for topic in answer.topics] == [("orders", 5)]


async def test_a_user_who_may_write_to_any_topic_may_be_an_idempotent_producer(cluster):
    alice = await connect_as(cluster.nodes[0].listener, "alice")
    request = InitProducerIdRequest(transactional_id=None)
    assert (await alice.ask(ApiKey.INIT_PRODUCER_ID, request)).error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED
    await set_acls(cluster.nodes[0].node, allow("alice", WRITE, TOPIC, "nothing yet"))
    assert (await alice.ask(ApiKey.INIT_PRODUCER_ID, request)).error_code == 0


@pytest.mark.ci
async def test_followers_copy_what_clients_may_not_read(tmp_path):
    async with RealCluster(tmp_path, size=3, settings=CLOSED) as cluster:
        topic = await cluster.create("orders", replicas=3, min_insync_replicas="3")
        leader = cluster.leader(topic)
        root = await connect_as(leader.listener, "root")
        assert produced(await root.ask(ApiKey.PRODUCE, produce("orders", b"1"), 12)).error_code == 0
        alice = await connect_as(leader.listener, "alice")
        follower = leader.node.image.brokers[next(one for one in (1, 2, 3) if one != leader.node.broker_id)]
        posing = fetch(topic.topic_id, follower=(follower.broker_id, follower.epoch))
        assert (await alice.ask(ApiKey.FETCH, posing, 17)).error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED


@pytest.mark.sampled(1)
@pytest.mark.parametrize("last", ["t-last", "secrets"])
async def test_every_name_of_a_long_subscription_is_checked_with_pauses(cluster, monkeypatch, last):
    node, iterations, iterations_of_checks = cluster.nodes[0].node, [0], set()
    rights = [allow("alice", READ, TOPIC, "*"), deny("alice", Operation.DESCRIBE, TOPIC, "secrets")]
    await set_acls(node, *rights, allow("alice", READ, ResourceType.GROUP, "g"))
    alice, require = await connect_as(cluster.nodes[0].listener, "alice"), Rights.require

    def note_iteration(*arguments):
        if iterations[0] not in iterations_of_checks:
            iterations_of_checks.add(iterations[0])
            asyncio.get_running_loop().call_soon(iterations.insert, 0, iterations[0] + 1)
        require(*arguments)

    monkeypatch.setattr(Rights, "require", note_iteration)
    monkeypatch.setattr("broker.steps.STEP_S", 0)
    names = [*(f"t{number}" for number in range(1000)), last]
    request = ConsumerGroupHeartbeatRequest("g", "member", 0, rebalance_timeout_ms=1000, subscribed_topic_names=names)
    answer = await alice.ask(ApiKey.CONSUMER_GROUP_HEARTBEAT, request)
    assert (answer.error_code == REFUSED) == (last == "secrets")
    assert len(iterations_of_checks) > 100
