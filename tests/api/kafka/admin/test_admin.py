"""The admin APIs, version by version: requests take effect, or are refused with Kafka's codes."""

import asyncio
from uuid import uuid4

import pytest

from logstore.partition_log import PartitionLog
from tests.api.kafka.harness.messages import produce, produced
from tests.api.kafka.harness.raw_client import RawClient
from tests.waiting import until
from wire.errors import ErrorCode
from wire.messages import API, ApiKey, alter_configs, incremental_alter_configs
from wire.messages.config_resources import BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC
from wire.messages.create_partitions import (
    CreatePartitionsAssignment,
    CreatePartitionsRequest,
    CreatePartitionsTopic,
)
from wire.messages.create_topics import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
)
from wire.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from wire.messages.delete_topics import DeleteTopicsRequest, DeleteTopicState
from wire.messages.describe_cluster import DescribeClusterRequest
from wire.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from wire.messages.describe_log_dirs import DescribableLogDirTopic, DescribeLogDirsRequest
from wire.messages.describe_topic_partitions import Cursor, DescribeTopicPartitionsRequest, TopicRequest
from wire.messages.list_config_resources import ListConfigResourcesRequest
from wire.record_batch import build_batch
from wire.schema import NO_UUID


def versions(key: ApiKey) -> range:
    return API[key].versions


def wanted(name: str, partitions: int = 1, replicas: int = 1, **configs: str | None) -> CreatableTopic:
    return CreatableTopic(
        name,
        partitions,
        replicas,
        configs=[CreatableTopicConfig(key.replace("_", "."), value) for key, value in configs.items()],
    )


def assigned(name: str, *replicas: list[int], indexes: list[int] | None = None, **counts: int) -> CreatableTopic:
    numbers = range(len(replicas)) if indexes is None else indexes
    given = [CreatableReplicaAssignment(index, brokers) for index, brokers in zip(numbers, replicas, strict=True)]
    return CreatableTopic(name, counts.get("partitions", -1), counts.get("factor", -1), given)


# -- topics in every version -----------------------------------------------------------------------------------------


@pytest.mark.ci
async def test_topics_are_made_grown_and_deleted_in_every_version(cluster, client):
    node = cluster.nodes[0].node
    for version in versions(ApiKey.CREATE_TOPICS):
        asked = CreateTopicsRequest([wanted(f"t{version}", 2, retention_ms="60000")])
        (made,) = (await client.ask(ApiKey.CREATE_TOPICS, asked, version)).topics
        topic = node.image.topic(f"t{version}")
        assert (made.name, made.error_code, made.error_message) == (f"t{version}", 0, None)
        if version >= 5:
            assert (made.num_partitions, made.replication_factor) == (2, 1)
            assert next((c.value, c.config_source) for c in made.configs if c.name == "retention.ms") == ("60000", 1)
        assert made.topic_id == (topic.topic_id if version >= 7 else NO_UUID)
    for version in versions(ApiKey.CREATE_PARTITIONS):
        asked = CreatePartitionsRequest([CreatePartitionsTopic("t7", 3 + version, None)], 30_000)
        (grown,) = (await client.ask(ApiKey.CREATE_PARTITIONS, asked, version)).results
        assert (grown.name, grown.error_code) == ("t7", 0)
        assert len(node.image.topic("t7").partitions) == 3 + version
    for version in versions(ApiKey.DELETE_TOPICS):
        by_name = {"topics": [DeleteTopicState(f"t{version + 1}")], "topic_names": [f"t{version + 1}"]}
        (gone,) = (
            await client.ask(ApiKey.DELETE_TOPICS, DeleteTopicsRequest(timeout_ms=30_000, **by_name), version)
        ).responses
        assert (gone.name, gone.error_code) == (f"t{version + 1}" if version else "", 0)
    assert dict(node.image.topics) == {}


@pytest.mark.ci
async def test_what_is_only_to_be_validated_is_not_done(cluster, client):
    await cluster.create("t")
    node = cluster.nodes[0].node
    before = node.image.topics
    created = (
        await client.ask(ApiKey.CREATE_TOPICS, CreateTopicsRequest([wanted("new", 7)], validate_only=True))
    ).topics
    assert [(one.error_code, one.num_partitions, one.topic_id) for one in created] == [(0, 7, NO_UUID)]
    grow = CreatePartitionsRequest([CreatePartitionsTopic("t", 9, None)], 30_000, validate_only=True)
    assert [one.error_code for one in (await client.ask(ApiKey.CREATE_PARTITIONS, grow)).results] == [0]
    change = incremental_alter_configs.AlterableConfig("retention.ms", 0, "1")
    resource = incremental_alter_configs.AlterConfigsResource(TOPIC, "t", [change])
    alter = incremental_alter_configs.IncrementalAlterConfigsRequest([resource], validate_only=True)
    assert [one.error_code for one in (await client.ask(ApiKey.INCREMENTAL_ALTER_CONFIGS, alter)).responses] == [0]
    assert node.image.topics == before


@pytest.mark.sampled(5)
@pytest.mark.parametrize(
    ("topics", "codes"),
    [
        ([wanted("t")], [ErrorCode.TOPIC_ALREADY_EXISTS]),
        ([wanted("a/b")], [ErrorCode.INVALID_TOPIC_EXCEPTION]),
        ([wanted("")], [ErrorCode.INVALID_TOPIC_EXCEPTION]),
        ([wanted("__consumer_offsets")], [ErrorCode.INVALID_TOPIC_EXCEPTION]),
        ([wanted("n", 0)], [ErrorCode.INVALID_PARTITIONS]),
        ([wanted("n", -2)], [ErrorCode.INVALID_PARTITIONS]),
        ([wanted("n", 10_001)], [ErrorCode.POLICY_VIOLATION]),
        ([wanted("n", 1, 0)], [ErrorCode.INVALID_REPLICATION_FACTOR]),
        ([wanted("n", 1, 4)], [ErrorCode.INVALID_REPLICATION_FACTOR]),
        ([wanted("n", retention_ms="soon")], [ErrorCode.INVALID_CONFIG]),
        ([wanted("n", retention_ms=None)], [ErrorCode.INVALID_CONFIG]),
        ([wanted("n", no_such="1")], [ErrorCode.INVALID_CONFIG]),
        ([wanted("n"), wanted("n", 2)], [ErrorCode.INVALID_REQUEST]),
        ([assigned("n", [1], partitions=1)], [ErrorCode.INVALID_REQUEST]),
        ([assigned("n", [1], factor=1)], [ErrorCode.INVALID_REQUEST]),
        ([assigned("n", [1], [1], indexes=[0, 2])], [ErrorCode.INVALID_REPLICA_ASSIGNMENT]),
        ([assigned("n", [1], [1], indexes=[0, 0])], [ErrorCode.INVALID_REPLICA_ASSIGNMENT]),
        ([assigned("n", [1, 1])], [ErrorCode.INVALID_REPLICA_ASSIGNMENT]),
        ([assigned("n", [7])], [ErrorCode.INVALID_REPLICA_ASSIGNMENT]),
        ([wanted("t"), wanted("good", -1, -1)], [ErrorCode.TOPIC_ALREADY_EXISTS, ErrorCode.NONE]),
    ],
)
async def test_topics_that_cannot_be_made_are_refused_by_kafkas_codes(cluster, client, topics, codes):
    await cluster.create("t")
    answer = await client.ask(ApiKey.CREATE_TOPICS, CreateTopicsRequest(topics))
    assert [one.error_code for one in answer.topics] == codes
    assert all(one.error_message for one in answer.topics if one.error_code)


async def test_after_its_timeout_a_request_changes_nothing(cluster, client):
    answer = await client.ask(ApiKey.CREATE_TOPICS, CreateTopicsRequest([wanted("late")], timeout_ms=0))
    assert [one.error_code for one in answer.topics] == [ErrorCode.REQUEST_TIMED_OUT]
    assert cluster.nodes[0].node.image.topic("late") is None


async def test_topics_are_deleted_by_id_and_what_names_none_is_refused(cluster, client):
    """S17: the id of a deleted topic is not that of its successor."""
    topic = await cluster.create("t")
    unknown = uuid4()
    await cluster.create("u")
    states = [
        DeleteTopicState(topic_id=topic.topic_id),
        DeleteTopicState(topic_id=unknown),
        DeleteTopicState("none"),
        DeleteTopicState("u", topic.topic_id),
        DeleteTopicState(),
        DeleteTopicState("__consumer_offsets"),
    ]
    answer = await client.ask(ApiKey.DELETE_TOPICS, DeleteTopicsRequest(states, timeout_ms=30_000))
    assert [(one.name, one.topic_id, one.error_code) for one in answer.responses[:3]] == [
        ("t", topic.topic_id, ErrorCode.NONE),
        (None, unknown, ErrorCode.UNKNOWN_TOPIC_ID),
        ("none", NO_UUID, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
    ]
    assert [one.error_code for one in answer.responses[3:5]] == [ErrorCode.INVALID_REQUEST] * 2
    assert answer.responses[5].error_code
    twice = DeleteTopicsRequest([DeleteTopicState("u"), DeleteTopicState("u")], timeout_ms=30_000)
    assert [one.error_code for one in (await client.ask(ApiKey.DELETE_TOPICS, twice)).responses] == [
        ErrorCode.INVALID_REQUEST
    ]
    assert cluster.nodes[0].node.image.topic("u") is not None


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("topic", "code"),
    [
        (CreatePartitionsTopic("t", 2, None), ErrorCode.INVALID_PARTITIONS),
        (CreatePartitionsTopic("t", 1, None), ErrorCode.INVALID_PARTITIONS),
        (CreatePartitionsTopic("none", 3, None), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        (CreatePartitionsTopic("t", 3, []), ErrorCode.INVALID_REPLICA_ASSIGNMENT),
        (CreatePartitionsTopic("t", 3, [CreatePartitionsAssignment([9])]), ErrorCode.INVALID_REPLICA_ASSIGNMENT),
        (CreatePartitionsTopic("t", 3, [CreatePartitionsAssignment([1])]), ErrorCode.NONE),
    ],
)
async def test_partitions_are_added_where_they_can_be(cluster, client, topic, code):
    await cluster.create("t", 2)
    answer = await client.ask(ApiKey.CREATE_PARTITIONS, CreatePartitionsRequest([topic], 30_000))
    assert [one.error_code for one in answer.results] == [code]


# -- settings --------------------------------------------------------------------------------------------------------


async def described(client, kind: int, name: str, *keys: str, version: int = 4, **options):
    resource = DescribeConfigsResource(kind, name, list(keys) or None)
    answer = await client.ask(ApiKey.DESCRIBE_CONFIGS, DescribeConfigsRequest([resource], **options), version)
    (result,) = answer.results
    return result


async def altered(client, kind: int, name: str, *changes: tuple[str, int, str | None]) -> int:
    configs = [incremental_alter_configs.AlterableConfig(*change) for change in changes]
    resource = incremental_alter_configs.AlterConfigsResource(kind, name, configs)
    asked = incremental_alter_configs.IncrementalAlterConfigsRequest([resource])
    (result,) = (await client.ask(ApiKey.INCREMENTAL_ALTER_CONFIGS, asked)).responses
    assert bool(result.error_message) == bool(result.error_code)
    code: int = result.error_code
    return code


@pytest.mark.sampled(2)
@pytest.mark.parametrize("version", versions(ApiKey.DESCRIBE_CONFIGS))
async def test_a_setting_is_described_with_all_its_synonyms(cluster, client, version):
    await cluster.create("t", retention_ms="5")
    result = await described(
        client, TOPIC, "t", "retention.ms", version=version, include_synonyms=True, include_documentation=version >= 3
    )
    (entry,) = result.configs
    assert (entry.value, entry.config_source, entry.read_only, entry.is_sensitive) == ("5", 1, False, False)
    assert [(one.name, one.value, one.source) for one in entry.synonyms] == [
        ("retention.ms", "5", 1),
        ("log.retention.ms", "604800000", 5),
    ]
    assert entry.config_type == (5 if version >= 3 else 0)
    assert version < 3 or "older" in entry.documentation


async def test_a_batch_size_that_no_request_can_carry_is_taken_and_described_with_a_warning(cluster, client):
    await cluster.create("t", max_message_bytes=str(200 << 20))
    for key, is_warned in (("max.message.bytes", True), ("retention.ms", False)):
        (entry,) = (await described(client, TOPIC, "t", key, include_documentation=True)).configs
        assert ("socket.request.max.bytes is 104857600" in entry.documentation) == is_warned


@pytest.mark.ci
async def test_a_default_that_is_set_for_all_brokers_holds_at_once_and_goes_again(cluster, client):
    topic = await cluster.create("t")
    log = cluster.nodes[0].node.replica(topic.topic_id, 0).log
    assert await altered(client, BROKER, "", ("log.retention.ms", 0, "7")) == 0
    await until(lambda: log.config.retention_ms == 7)
    (entry,) = (await described(client, TOPIC, "t", "retention.ms", include_synonyms=True)).configs
    assert (entry.value, entry.config_source) == ("7", 3)
    (entry,) = (await described(client, BROKER, "1", "log.retention.ms")).configs
    assert (entry.value, entry.config_source, entry.read_only) == ("7", 3, False)
    assert [one.name for one in (await described(client, BROKER, "")).configs] == ["log.retention.ms"]
    (made,) = (await client.ask(ApiKey.CREATE_TOPICS, CreateTopicsRequest([wanted("u")]))).topics
    assert next((one.value, one.config_source) for one in made.configs if one.name == "retention.ms") == ("7", 3)
    assert await altered(client, BROKER, "", ("log.retention.ms", 1, None)) == 0
    await until(lambda: log.config.retention_ms == 604_800_000)
    assert (await described(client, BROKER, "")).configs == []


async def test_only_a_broker_itself_describes_its_own_configuration(cluster, client):
    found = {one.name: one for one in (await described(client, BROKER, "1")).configs}
    assert (found["node.id"].value, found["node.id"].config_source, found["node.id"].read_only) == ("1", 4, True)
    assert tuple(
        getattr(found["auto.create.topics.enable"], key) for key in ("value", "config_source", "config_type")
    ) == ("false", 5, 1)
    assert (await described(client, BROKER, "2")).error_code == ErrorCode.INVALID_REQUEST
    assert (await described(client, BROKER, "x")).error_code == ErrorCode.INVALID_REQUEST


async def test_a_throttle_rate_is_listed_only_while_it_is_set(client):
    rates = (
        "follower.replication.throttled.rate",
        "leader.replication.throttled.rate",
        "replica.alter.log.dirs.io.max.bytes.per.second",
    )
    for rate, broker in zip(rates, ("1", "", "1"), strict=True):
        assert await altered(client, BROKER, broker, (rate, 0, "1000")) == ErrorCode.NONE
        entries = (await described(client, BROKER, "1")).configs
        assert {entry.name: entry.value for entry in entries if entry.name in rates} == {rate: "1000"}
        assert await altered(client, BROKER, broker, (rate, 1, None)) == ErrorCode.NONE


async def test_other_kinds_of_settings_are_described_as_far_as_there_are_any(cluster, client):
    assert [one.name for one in (await described(client, BROKER_LOGGER, "1")).configs] == ["root"]
    assert (await described(client, GROUP, "")).error_code == ErrorCode.INVALID_REQUEST
    assert (await described(client, CLIENT_METRICS, "m")).configs == []
    assert (await described(client, 99, "x")).error_code == ErrorCode.INVALID_REQUEST
    assert (await described(client, TOPIC, "none")).error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert (await described(client, TOPIC, "a/b")).error_code == ErrorCode.INVALID_TOPIC_EXCEPTION


@pytest.mark.sampled(5)
@pytest.mark.parametrize(
    ("resource", "change", "code"),
    [
        ((TOPIC, "t"), ("retention.ms", 0, "9"), ErrorCode.NONE),
        ((TOPIC, "t"), ("retention.ms", 1, None), ErrorCode.NONE),
        ((TOPIC, "t"), ("cleanup.policy", 2, "delete"), ErrorCode.NONE),
        ((TOPIC, "t"), ("cleanup.policy", 3, "delete"), ErrorCode.NONE),
        ((TOPIC, "t"), ("retention.ms", 2, "9"), ErrorCode.INVALID_CONFIG),
        ((TOPIC, "t"), ("retention.ms", 0, None), ErrorCode.INVALID_REQUEST),
        ((TOPIC, "t"), ("retention.ms", 7, "9"), ErrorCode.INVALID_REQUEST),
        ((TOPIC, "t"), ("retention.ms", 0, "never"), ErrorCode.INVALID_CONFIG),
        ((TOPIC, "t"), ("no.such", 0, "9"), ErrorCode.INVALID_CONFIG),
        ((TOPIC, "t"), ("preallocate", 1, None), ErrorCode.NONE),
        ((TOPIC, ""), ("retention.ms", 0, "9"), ErrorCode.INVALID_REQUEST),
        ((TOPIC, "none"), ("retention.ms", 0, "9"), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        ((BROKER, "1"), ("follower.replication.throttled.rate", 0, "1000"), ErrorCode.NONE),
        ((BROKER, "1"), ("ssl.client.auth", 0, "none"), ErrorCode.NONE),
        ((BROKER, "1"), ("ssl.client.auth", 0, "required"), ErrorCode.INVALID_REQUEST),
        ((BROKER, "1"), ("log.retention.ms", 0, "1000"), ErrorCode.INVALID_CONFIG),
        ((BROKER, "1"), ("node.id", 0, "7"), ErrorCode.INVALID_REQUEST),
        ((BROKER, ""), ("ssl.client.auth", 0, "required"), ErrorCode.INVALID_REQUEST),
        ((BROKER, "7"), ("follower.replication.throttled.rate", 0, "1000"), ErrorCode.BROKER_ID_NOT_REGISTERED),
        ((BROKER_LOGGER, "1"), ("root", 0, "DEBUG"), ErrorCode.INVALID_REQUEST),
    ],
)
async def test_a_setting_is_changed_or_refused_by_kafkas_code(cluster, client, resource, change, code):
    await cluster.create("t")
    assert await altered(client, *resource, change) == code


async def test_settings_of_one_resource_change_together_or_not_at_all(cluster, client):
    await cluster.create("t")
    changes = (("retention.ms", 0, "9"), ("segment.bytes", 0, "tiny"))
    assert await altered(client, TOPIC, "t", *changes) == ErrorCode.INVALID_CONFIG
    twice = (("retention.ms", 0, "9"), ("retention.ms", 0, "8"))
    assert await altered(client, TOPIC, "t", *twice) == ErrorCode.INVALID_REQUEST
    assert dict(cluster.nodes[0].node.image.topic("t").configs) == {}


@pytest.mark.sampled(1)
@pytest.mark.parametrize("version", versions(ApiKey.ALTER_CONFIGS))
async def test_a_request_that_replaces_all_settings_resets_what_is_not_named(cluster, client, version):
    await cluster.create("t", retention_ms="5", segment_bytes="1000000")
    configs = [alter_configs.AlterableConfig("retention.ms", "6")]
    resource = alter_configs.AlterConfigsResource(TOPIC, "t", configs)
    asked = alter_configs.AlterConfigsRequest([resource])
    (result,) = (await client.ask(ApiKey.ALTER_CONFIGS, asked, version)).responses
    assert (result.error_code, result.resource_type, result.resource_name) == (0, TOPIC, "t")
    assert dict(cluster.nodes[0].node.image.topic("t").configs) == {"retention.ms": "6"}


async def test_what_has_settings_is_listed_by_kind(cluster, client):
    await cluster.create("t")
    assert (await client.ask(ApiKey.LIST_CONFIG_RESOURCES, ListConfigResourcesRequest(), 0)).config_resources == []
    everything = await client.ask(ApiKey.LIST_CONFIG_RESOURCES, ListConfigResourcesRequest(), 1)
    assert [(one.resource_type, one.resource_name) for one in everything.config_resources] == [
        (TOPIC, "t"),
        (BROKER, "1"),
        (BROKER_LOGGER, "1"),
    ]
    wrong = await client.ask(ApiKey.LIST_CONFIG_RESOURCES, ListConfigResourcesRequest([99]), 1)
    assert wrong.error_code == ErrorCode.UNSUPPORTED_VERSION


# -- the cluster, its partitions and its disks -----------------------------------------------------------------------


@pytest.mark.sampled(1)
@pytest.mark.parametrize("version", versions(ApiKey.DESCRIBE_CLUSTER))
async def test_the_cluster_is_described_with_the_endpoints_of_the_clients_listener(cluster, version):
    through = await RawClient.connect(cluster.nodes[0].clients.port)
    asked = DescribeClusterRequest(include_cluster_authorized_operations=True)
    answer = await through.ask(ApiKey.DESCRIBE_CLUSTER, asked, version)
    assert (answer.cluster_id, answer.controller_id) == (cluster.cluster_id, 1)
    assert [(one.broker_id, one.port) for one in answer.brokers] == [(1, cluster.nodes[0].clients.port)]
    assert answer.cluster_authorized_operations > 0
    if version:
        for kind, code in ((2, ErrorCode.MISMATCHED_ENDPOINT_TYPE), (9, ErrorCode.UNSUPPORTED_ENDPOINT_TYPE)):
            refused = await through.ask(ApiKey.DESCRIBE_CLUSTER, DescribeClusterRequest(endpoint_type=kind), version)
            assert refused.error_code == code


async def test_partitions_are_described_page_by_page_and_each_once(cluster, client):
    for name, count in (("a", 3), ("b", 2), ("c", 1)):
        await cluster.create(name, count)
    listed, cursor = [], None
    while True:
        asked = DescribeTopicPartitionsRequest(response_partition_limit=2, cursor=cursor)
        page = await client.ask(ApiKey.DESCRIBE_TOPIC_PARTITIONS, asked)
        listed += [(topic.name, one.partition_index) for topic in page.topics for one in topic.partitions]
        assert all(one.eligible_leader_replicas == [] for topic in page.topics for one in topic.partitions)
        cursor = page.next_cursor
        if cursor is None:
            break
    assert listed == [("a", 0), ("a", 1), ("a", 2), ("b", 0), ("b", 1), ("c", 0)]
    names = DescribeTopicPartitionsRequest([TopicRequest("none"), TopicRequest("a/b"), TopicRequest("c")])
    assert [
        (one.name, one.error_code) for one in (await client.ask(ApiKey.DESCRIBE_TOPIC_PARTITIONS, names)).topics
    ] == [
        ("a/b", ErrorCode.INVALID_TOPIC_EXCEPTION),
        ("c", ErrorCode.NONE),
        ("none", ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
    ]
    gone = DescribeTopicPartitionsRequest(cursor=Cursor("bb", 7))
    assert [one.name for one in (await client.ask(ApiKey.DESCRIBE_TOPIC_PARTITIONS, gone)).topics] == ["c"]


@pytest.mark.sampled(2)
@pytest.mark.parametrize("version", versions(ApiKey.DESCRIBE_LOG_DIRS))
async def test_log_directories_are_described_with_their_replicas(cluster, client, version):
    await cluster.create("t", 2)
    await cluster.create("u")
    assert produced(await client.ask(ApiKey.PRODUCE, produce("t", b"v" * 1000, partition=1), 9)).error_code == 0
    (everything,) = (await client.ask(ApiKey.DESCRIBE_LOG_DIRS, DescribeLogDirsRequest(None), version)).results
    sizes = {
        (topic.name, one.partition_index): one.partition_size for topic in everything.topics for one in topic.partitions
    }
    assert {key: size for key, size in sizes.items() if key != ("t", 1)} == {("t", 0): 0, ("u", 0): 0}
    assert sizes["t", 1] > 1000
    assert (0 < everything.usable_bytes <= everything.total_bytes) == (version >= 4)
    asked = DescribeLogDirsRequest([DescribableLogDirTopic("t", [0]), DescribableLogDirTopic("none", [0])])
    (some,) = (await client.ask(ApiKey.DESCRIBE_LOG_DIRS, asked, version)).results
    assert [(topic.name, [one.partition_index for one in topic.partitions]) for topic in some.topics] == [("t", [0])]


# -- records ---------------------------------------------------------------------------------------------------------


async def deleted(client, topic: str, offset: int, partition: int = 0, *, version: int = 2, timeout_ms: int = 30_000):
    asked = DeleteRecordsTopic(topic, [DeleteRecordsPartition(partition, offset)])
    answer = await client.ask(ApiKey.DELETE_RECORDS, DeleteRecordsRequest([asked], timeout_ms), version)
    (result,) = answer.topics[0].partitions
    return result.error_code, result.low_watermark


async def test_each_partition_of_a_deletion_gets_an_iteration_of_the_loop(cluster, client, monkeypatch):
    topic = await cluster.create("t", 4)
    for partition in range(4):
        await (
            cluster.nodes[0]
            .node.replica(topic.topic_id, partition)
            .append(build_batch([(None, b"x", (), 1)]), acks=-1, timeout_ms=20_000)
        )
    events, trim = [], PartitionLog.begin_trim

    def note_trim(log, offset, on_ended):
        events.append("trim")
        asyncio.get_running_loop().call_soon(events.append, "next iteration")
        trim(log, offset, on_ended)

    monkeypatch.setattr(PartitionLog, "begin_trim", note_trim)
    asked = DeleteRecordsTopic("t", [DeleteRecordsPartition(partition, -1) for partition in range(4)])
    answer = await client.ask(ApiKey.DELETE_RECORDS, DeleteRecordsRequest([asked], 30_000))
    assert [one.low_watermark for one in answer.topics[0].partitions] == [1] * 4
    assert events == ["trim", "next iteration"] * 4


@pytest.mark.ci
async def test_records_are_deleted_up_to_an_offset_in_every_version(cluster, client):
    topic = await cluster.create("t")
    for value in range(6):
        await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"%d" % value))
    for version in versions(ApiKey.DELETE_RECORDS):
        assert await deleted(client, "t", version + 1, version=version) == (0, version + 1)
    assert await deleted(client, "t", 1) == (0, 3)  # what is gone is gone
    assert await deleted(client, "t", 7) == (ErrorCode.OFFSET_OUT_OF_RANGE, -1)
    assert await deleted(client, "t", -2) == (ErrorCode.OFFSET_OUT_OF_RANGE, -1)
    assert await deleted(client, "none", 0) == (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, -1)
    assert await deleted(client, "t", 0, partition=5) == (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, -1)
    assert await deleted(client, "t", -1) == (0, 6)
    assert cluster.nodes[0].node.replica(topic.topic_id, 0).log.log_start_offset == 6
