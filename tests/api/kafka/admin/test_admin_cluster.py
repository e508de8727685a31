"""Admin over three nodes: any of them takes the request, and what is done is done everywhere."""

import pytest

from tests.api.kafka.harness.messages import produce, produced
from tests.api.kafka.harness.raw_client import RawClient
from tests.waiting import until
from wire.errors import ErrorCode
from wire.messages import API, ApiKey
from wire.messages.alter_partition_reassignments import (
    AlterPartitionReassignmentsRequest,
    ReassignablePartition,
    ReassignableTopic,
)
from wire.messages.create_topics import CreatableTopic, CreateTopicsRequest
from wire.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from wire.messages.elect_leaders import UNCLEAN, ElectLeadersRequest, TopicPartitions
from wire.messages.list_partition_reassignments import (
    ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsTopics,
)


@pytest.fixture
async def clients(three) -> list[RawClient]:
    """One at each node."""
    return [await RawClient.connect(one.listener.port) for one in three.nodes]


def logs(three, topic, partition: int = 0):
    return [one.node.replica(topic.topic_id, partition).log for one in three.nodes]


async def test_every_node_takes_a_request_and_knows_the_topic_when_it_answers(three, clients):
    for number, client in enumerate(clients):
        asked = CreateTopicsRequest([CreatableTopic(f"t{number}", 2, 3)])
        (made,) = (await client.ask(ApiKey.CREATE_TOPICS, asked)).topics
        assert (made.error_code, made.num_partitions, made.replication_factor) == (0, 2, 3)
        assert three.nodes[number].node.image.topic(f"t{number}") is not None


@pytest.mark.ci
async def test_deleted_records_are_gone_from_every_replica_when_it_is_answered(three, clients):
    """S12: no replica in service could bring them back."""
    topic = await three.create("t", 1, 3)
    leader = topic.partitions[0].leader
    for _ in range(5):
        answer = await clients[leader - 1].ask(ApiKey.PRODUCE, produce(topic.topic_id, b"v"))
        assert produced(answer).error_code == 0
    asked = DeleteRecordsRequest([DeleteRecordsTopic("t", [DeleteRecordsPartition(0, 4)])], 60_000)
    (result,) = (await clients[leader - 1].ask(ApiKey.DELETE_RECORDS, asked)).topics[0].partitions
    assert (result.error_code, result.low_watermark) == (0, 4)
    assert [log.log_start_offset for log in logs(three, topic)] == [4, 4, 4]
    elsewhere = clients[leader % 3]
    (refused,) = (await elsewhere.ask(ApiKey.DELETE_RECORDS, asked)).topics[0].partitions
    assert (refused.error_code, refused.low_watermark) == (ErrorCode.NOT_LEADER_OR_FOLLOWER, -1)


def moved(replicas: list[int] | None, *, partition: int = 0, topic: str = "t", **options):
    one = ReassignableTopic(topic, [ReassignablePartition(partition, replicas)])
    return AlterPartitionReassignmentsRequest(topics=[one], **options)


async def outcome(client: RawClient, request, version: int = 1) -> int:
    answer = await client.ask(ApiKey.ALTER_PARTITION_REASSIGNMENTS, request, version)
    ((result,),) = [topic.partitions for topic in answer.responses]
    assert answer.error_code == 0
    code: int = result.error_code
    return code


@pytest.mark.ci
async def test_partitions_move_and_what_cannot_move_is_refused_by_kafkas_code(three, clients):
    topic = await three.create("t", 1, 2)
    client = clients[0]
    first, second = topic.partitions[0].replicas
    (third,) = {1, 2, 3} - {first, second}
    nothing = await client.ask(ApiKey.LIST_PARTITION_REASSIGNMENTS, ListPartitionReassignmentsRequest())
    assert nothing.topics == []
    for version in API[ApiKey.ALTER_PARTITION_REASSIGNMENTS].versions:
        assert await outcome(client, moved(None), version) == ErrorCode.NO_REASSIGNMENT_IN_PROGRESS
    assert await outcome(client, moved([])) == ErrorCode.INVALID_REPLICA_ASSIGNMENT
    assert await outcome(client, moved([first, first])) == ErrorCode.INVALID_REPLICA_ASSIGNMENT
    assert await outcome(client, moved([9])) == ErrorCode.INVALID_REPLICA_ASSIGNMENT
    assert await outcome(client, moved([first], topic="none")) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert await outcome(client, moved([first], partition=4)) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    fixed = moved([first], allow_replication_factor_change=False)
    assert await outcome(client, fixed) == ErrorCode.INVALID_REPLICATION_FACTOR
    node = three.nodes[0].node
    assert await outcome(client, moved([third, first], allow_replication_factor_change=False)) == 0
    await until(lambda: node.image.topics[topic.topic_id].partitions[0].replicas == (third, first))
    named = ListPartitionReassignmentsRequest(
        topics=[ListPartitionReassignmentsTopics("t", [0, 7]), ListPartitionReassignmentsTopics("none", [0])]
    )
    await until(lambda: not node.image.topics[topic.topic_id].partitions[0].is_reassigning)
    assert (await client.ask(ApiKey.LIST_PARTITION_REASSIGNMENTS, named)).topics == []


@pytest.mark.ci
async def test_leaders_are_elected_where_they_can_be(three, clients):
    topic = await three.create("t", 1, 3)
    client = clients[0]
    asked = [TopicPartitions("t", [0, 9]), TopicPartitions("none", [0])]
    for version in API[ApiKey.ELECT_LEADERS].versions:
        answer = await client.ask(ApiKey.ELECT_LEADERS, ElectLeadersRequest(topic_partitions=asked), version)
        codes = {
            (topic.topic, one.partition_id): one.error_code
            for topic in answer.replica_election_results
            for one in topic.partition_result
        }
        assert codes == {
            ("none", 0): ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
            ("t", 0): ErrorCode.ELECTION_NOT_NEEDED,
            ("t", 9): ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        }
    unclean = ElectLeadersRequest(UNCLEAN, [TopicPartitions("t", [0])])
    (result,) = (await client.ask(ApiKey.ELECT_LEADERS, unclean)).replica_election_results[0].partition_result
    assert result.error_code == ErrorCode.ELECTION_NOT_NEEDED
    wrong = await client.ask(ApiKey.ELECT_LEADERS, ElectLeadersRequest(7, [TopicPartitions("t", [0])]))
    assert wrong.error_code == ErrorCode.INVALID_REQUEST
    first, second, third = topic.partitions[0].replicas
    assert await outcome(client, moved([second, first, third])) == 0
    await until(lambda: three.nodes[0].node.image.topics[topic.topic_id].partitions[0].replicas[0] == second)
    everything = await client.ask(ApiKey.ELECT_LEADERS, ElectLeadersRequest(topic_partitions=None))
    (elected,) = everything.replica_election_results
    assert (elected.topic, [(one.partition_id, one.error_code) for one in elected.partition_result]) == ("t", [(0, 0)])
    assert three.nodes[0].node.image.topics[topic.topic_id].partitions[0].leader == second
