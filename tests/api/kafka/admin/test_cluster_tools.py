"""What Kafka's tools ask of a cluster besides its topics: the quorum, log directories, brokers that are gone, ACLs."""

import pytest

from api.kafka.api_versions import FIXED_FEATURES
from metadata.image import LATEST_METADATA_VERSION
from tests.api.kafka.harness.raw_client import RawClient
from tests.clusters import RealCluster
from tests.waiting import until
from wire.errors import ErrorCode
from wire.messages import API, ApiKey
from wire.messages.alter_replica_log_dirs import (
    AlterReplicaLogDir,
    AlterReplicaLogDirsRequest,
    AlterReplicaLogDirTopic,
)
from wire.messages.api_versions import ApiVersionsRequest
from wire.messages.describe_acls import DescribeAclsRequest
from wire.messages.describe_log_dirs import DescribeLogDirsRequest
from wire.messages.describe_quorum import DescribeQuorumRequest, QuorumPartition, QuorumTopic
from wire.messages.unregister_broker import UnregisterBrokerRequest
from wire.messages.update_features import FeatureUpdateKey, UpdateFeaturesRequest


def lie_in(path: str, topic: str, *partitions: int) -> AlterReplicaLogDirsRequest:
    return AlterReplicaLogDirsRequest([AlterReplicaLogDir(path, [AlterReplicaLogDirTopic(topic, list(partitions))])])


async def codes(client: RawClient, request: AlterReplicaLogDirsRequest, version: int = 2) -> list[ErrorCode]:
    (topic,) = (await client.ask(ApiKey.ALTER_REPLICA_LOG_DIRS, request, version)).results
    return [ErrorCode(one.error_code) for one in topic.partitions]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("version", API[ApiKey.ALTER_REPLICA_LOG_DIRS].versions)
async def test_a_replica_may_stay_in_its_directory(cluster, client, version):
    """As the plans of kafka-reassign-partitions do, which name the directory of each replica."""
    await cluster.create("t", 2)
    (known,) = (await client.ask(ApiKey.DESCRIBE_LOG_DIRS, DescribeLogDirsRequest(None))).results
    unknown = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert await codes(client, lie_in(known.log_dir, "t", 0, 1, 2), version) == [0, 0, unknown]
    assert await codes(client, lie_in(known.log_dir, "none", 0), version) == [unknown]
    assert await codes(client, lie_in("/elsewhere", "t", 0), version) == [ErrorCode.LOG_DIR_NOT_FOUND]


async def test_a_replica_does_not_move_between_directories(tmp_path, settings):
    two_disks = f"log.dirs={tmp_path / 'disk-a'},{tmp_path / 'disk-b'}"
    async with RealCluster(tmp_path, size=1, kafka=settings, settings=[two_disks]) as made:
        await made.create("t")
        client = await RawClient.connect(made.nodes[0].listener.port)
        listed = (await client.ask(ApiKey.DESCRIBE_LOG_DIRS, DescribeLogDirsRequest(None))).results
        home, other = sorted(listed, key=lambda one: not one.topics)
        assert await codes(client, lie_in(home.log_dir, "t", 0)) == [ErrorCode.NONE]
        assert await codes(client, lie_in(other.log_dir, "t", 0)) == [ErrorCode.LOG_DIR_NOT_FOUND]


@pytest.mark.ci
async def test_a_replica_elsewhere_is_not_available_here(three):
    topic = await three.create("t", 1, 1)
    other = next(one for one in three.nodes if one is not three.leader(topic))
    client = await RawClient.connect(other.listener.port)
    known = (await client.ask(ApiKey.DESCRIBE_LOG_DIRS, DescribeLogDirsRequest(None))).results[0].log_dir
    assert await codes(client, lie_in(known, "t", 0)) == [ErrorCode.REPLICA_NOT_AVAILABLE]


QUORUM = DescribeQuorumRequest([QuorumTopic("__cluster_metadata", [QuorumPartition(0)])])


@pytest.mark.sampled(1)
@pytest.mark.parametrize("version", API[ApiKey.DESCRIBE_QUORUM].versions)
async def test_any_broker_says_how_far_the_voters_are(three, version):
    await three.create("t")
    leader_id = three.nodes[0].node.quorum.leader_id
    status = three.members[leader_id].node.quorum.status
    await until(lambda: all(voter.match_index for voter in status().voters))  # it is refreshed at intervals

    async def ends(node) -> list[int]:
        client = await RawClient.connect(node.clients.port)
        answer = await client.ask(ApiKey.DESCRIBE_QUORUM, QUORUM, version)
        (partition,) = answer.topics[0].partitions
        assert (
            answer.error_code, partition.error_code, partition.leader_id, partition.observers,
        ) == (0, 0, leader_id, [])  # fmt: skip
        assert [voter.replica_id for voter in partition.current_voters] == [1, 2, 3]
        assert [one.node_id for one in answer.nodes] == ([1, 2, 3] if version >= 2 else [])
        assert partition.high_watermark > 0
        if version >= 1:
            leader = partition.current_voters[leader_id - 1]
            assert leader.last_fetch_timestamp == leader.last_caught_up_timestamp > 0
        return [voter.log_end_offset for voter in partition.current_voters]

    for node in three.nodes:
        found = await ends(node)
        assert min(found) > 0, "also of voters whose progress only the leader knows"


@pytest.mark.ci
async def test_while_the_leader_cannot_be_asked_a_broker_says_what_it_knows(three):
    """Nor can one be asked that runs an older version: it closes the connection."""
    leader = three.nodes[three.nodes[0].node.quorum.leader_id - 1]
    await leader.listener.stop()
    other = next(one for one in three.nodes if one is not leader)
    client = await RawClient.connect(other.clients.port)
    (partition,) = (await client.ask(ApiKey.DESCRIBE_QUORUM, QUORUM)).topics[0].partitions
    assert partition.leader_id == leader.node.broker_id
    known = [voter.replica_id for voter in partition.current_voters if voter.log_end_offset > 0]
    assert known == [other.node.broker_id]


async def test_the_cluster_has_one_metadata_log(client):
    asked = DescribeQuorumRequest([QuorumTopic("t", [QuorumPartition(0)])])
    (partition,) = (await client.ask(ApiKey.DESCRIBE_QUORUM, asked)).topics[0].partitions
    assert partition.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


@pytest.mark.ci
async def test_a_broker_that_is_gone_is_forgotten(three):
    """Only one that is stopped and holds nothing."""
    client = await RawClient.connect(three.nodes[0].clients.port)
    gone = next(one for one in three.nodes[1:] if one.node.broker_id != three.nodes[0].node.quorum.leader_id)

    async def unregister(broker_id: int) -> ErrorCode:
        return ErrorCode((await client.ask(ApiKey.UNREGISTER_BROKER, UnregisterBrokerRequest(broker_id))).error_code)

    assert await unregister(gone.node.broker_id) == ErrorCode.INVALID_REQUEST
    assert await unregister(9) == ErrorCode.BROKER_ID_NOT_REGISTERED
    await gone.node.hand_over()
    await gone.stop()
    await until(lambda: three.nodes[0].node.image.brokers[gone.node.broker_id].fenced)
    assert await unregister(gone.node.broker_id) == ErrorCode.NONE
    assert gone.node.broker_id not in three.nodes[0].node.image.brokers


@pytest.mark.sampled(1)
@pytest.mark.parametrize("version", API[ApiKey.DESCRIBE_ACLS].versions)
async def test_without_an_authorizer_there_are_no_acls(client, version):
    answer = await client.ask(ApiKey.DESCRIBE_ACLS, DescribeAclsRequest(), version)
    assert (answer.error_code, answer.resources) == (ErrorCode.SECURITY_DISABLED, [])


async def update_features(client: RawClient, version: int, *, validate_only: bool = False, **levels: int):
    updates = [FeatureUpdateKey(name.replace("_", "."), level) for name, level in levels.items()]
    request = UpdateFeaturesRequest(feature_updates=updates, validate_only=validate_only)
    return await client.ask(ApiKey.UPDATE_FEATURES, request, version)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("version", API[ApiKey.UPDATE_FEATURES].versions)
async def test_a_level_that_is_set_may_be_set_again_and_no_other(client, version):
    """Kafka's upgrade ends with such a request; one refused level refuses the whole request."""
    answer = await update_features(client, version, kraft_version=1, kraft_metadata_version=LATEST_METADATA_VERSION)
    assert (answer.error_code, len(answer.results)) == (ErrorCode.NONE, 2 * (version <= 1))
    for refused in (
        {"metadata_version": 30}, {"kraft_version": 0}, {"kraft_version": 1, "made_up": 1}, {"made_up": 0},
        {"kraft_metadata_version": 99}, {"kraft_metadata_version": 0}, {"kraft_metadata_version": 1},
    ):  # fmt: skip
        answer = await update_features(client, version, **refused)
        assert (answer.error_code, len(answer.results)) == (ErrorCode.INVALID_UPDATE_VERSION, 0), refused


async def test_the_metadata_version_is_a_feature_that_rises(last_version):
    client = await RawClient.connect(last_version.nodes[0].listener.port)

    async def finalized() -> list[int]:
        answer = await client.ask(ApiKey.API_VERSIONS, ApiVersionsRequest("test", "1"), 4)
        return [one.max_version_level for one in answer.finalized_features]

    answer = await update_features(client, 2, validate_only=True, kraft_metadata_version=LATEST_METADATA_VERSION)
    assert (answer.error_code, (await finalized())[0]) == (ErrorCode.NONE, 16)
    answer = await update_features(client, 2, validate_only=True, kraft_metadata_version=13)
    assert answer.error_code == ErrorCode.INVALID_UPDATE_VERSION
    assert "no way back" in answer.error_message
    answer = await update_features(client, 2, transaction_version=2, kraft_metadata_version=LATEST_METADATA_VERSION)
    assert (answer.error_code, (await finalized())[:2]) == (ErrorCode.NONE, [LATEST_METADATA_VERSION, 2])
    codes = [(await update_features(client, 2, group_version=level)).error_code for level in (0, 1)]
    assert codes == [ErrorCode.INVALID_UPDATE_VERSION, ErrorCode.NONE]


async def test_eligible_leader_replicas_are_on_and_cannot_be_turned_off(client):
    response = await client.ask(ApiKey.API_VERSIONS, ApiVersionsRequest("test", "1"), 4)
    levels = {feature.name: feature.max_version_level for feature in response.finalized_features}
    assert levels["eligible.leader.replicas.version"] == 1
    for level, code in ((1, ErrorCode.NONE), (0, ErrorCode.INVALID_UPDATE_VERSION)):
        assert (await update_features(client, 2, eligible_leader_replicas_version=level)).error_code == code


async def test_features_are_listed_to_clients_that_can_read_them(client):
    """One whose lowest level is 0 stops a client of before version 4 (KAFKA-17011)."""
    asked = ApiVersionsRequest("test", "1")
    older, newer = [await client.ask(ApiKey.API_VERSIONS, asked, version) for version in (3, 4)]
    assert [one.name for one in older.supported_features] == ["kraft.metadata.version"]
    assert [one.name for one in newer.supported_features] == [
        *FIXED_FEATURES,
        "kraft.metadata.version",
        "transaction.version",
    ]
    assert [one.name for one in newer.finalized_features] == [
        "kraft.metadata.version",
        "transaction.version",
        *FIXED_FEATURES,
    ]


async def test_a_client_that_means_another_node_or_cluster_is_sent_to_its_bootstrap_servers(cluster, client):
    here, elsewhere = cluster.running_nodes[0].cluster_id, ErrorCode.REBOOTSTRAP_REQUIRED
    meant = {
        (here, 1): ErrorCode.NONE,
        (here, 2): elsewhere,
        ("other", 1): elsewhere,
        (here, -1): ErrorCode.INVALID_REQUEST,
    }
    for ids, code in meant.items():
        assert (await client.ask(ApiKey.API_VERSIONS, ApiVersionsRequest("test", "1", *ids), 5)).error_code == code
