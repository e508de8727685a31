"""DescribeQuorum (versions 0-2) returns the metadata quorum's leader and voters, with their progress (KIP-595).

Any broker answers, but only the quorum's leader knows the progress of the other nodes. So a broker forwards the request
to that leader, and answers with what it knows itself only if that fails. Version 1 adds the time of each voter's last
fetch (KIP-836). Version 2 adds error messages and the voters' endpoints (KIP-853).
"""

import asyncio
import contextlib
from typing import Final

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import FEW_MAX, AtMost
from api.kafka.rights.needs import for_cluster
from broker.now_or_later import NowOrLater
from broker.replication.fetchers import replication_endpoint
from broker.replication.leader_connection import open_connection
from kraft.status import ObserverStatus, QuorumStatus, VoterStatus
from metadata.access.acls import Operation
from metadata.image import Broker
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.describe_quorum import (
    DescribeQuorumRequest,
    DescribeQuorumResponse,
    Listener,
    Node,
    PartitionData,
    ReplicaState,
    TopicData,
)
from wire.messages.headers import RequestHeader
from wire.schema import NO_UUID

TOPIC: Final = "__cluster_metadata"
LISTENER: Final = "CONTROLLER"
"""The listener name under which the voters' peer links are reported. Kafka uses this name for its voters."""
FORWARDED_CLIENT_ID: Final = "kraft-describe-quorum"
"""The client id with which a broker forwards the request to the leader. Such a request is not forwarded again."""
LEADER_TIMEOUT_S: Final = 1.0
UNKNOWN: Final = -1


@kafka_api(needs=for_cluster(Operation.DESCRIBE), lists=AtMost(FEW_MAX, "topics.partitions"))
def handle(caller: Caller, header: RequestHeader, request: DescribeQuorumRequest) -> NowOrLater[DescribeQuorumResponse]:
    node = caller.listener.context.node
    leader_id = node.quorum.leader_id
    leader = None if leader_id is None else node.image.brokers.get(leader_id)
    if leader is None or leader_id == node.broker_id or header.client_id == FORWARDED_CLIENT_ID:
        return _answer(caller, request)
    return asyncio.ensure_future(_answer_from_leader(caller, leader, header.api_version, request))


async def _answer_from_leader(
    caller: Caller, leader: Broker, version: int, request: DescribeQuorumRequest
) -> DescribeQuorumResponse:
    endpoint = replication_endpoint(leader)
    node = caller.listener.context.node
    if endpoint is not None:
        with contextlib.suppress(OSError):
            connection = await open_connection(
                endpoint, client_id=FORWARDED_CLIENT_ID, leader_id=leader.broker_id, tls=node.replication_tls
            )
            try:
                # This node has checked the client's rights, so it asks in its own name.
                await connection.log_in(node.broker_id, node.image.access.secret)
                answer: DescribeQuorumResponse = await connection.ask(
                    ApiKey.DESCRIBE_QUORUM, version, request, timeout_s=LEADER_TIMEOUT_S
                )
                return answer
            finally:
                connection.close()
    return _answer(caller, request)


def _answer(caller: Caller, request: DescribeQuorumRequest) -> DescribeQuorumResponse:
    status = caller.listener.context.node.quorum.status()
    observers = sorted(caller.listener.context.node.image.brokers.keys() - {voter.node_id for voter in status.voters})
    now_ms = caller.listener.context.node.clock.wall_ms()
    topics = [
        TopicData(
            topic.topic_name,
            [
                _partition(status, observers, now_ms)
                if (topic.topic_name, partition.partition_index) == (TOPIC, 0)
                else PartitionData(
                    partition.partition_index, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"only {TOPIC}-0 is one"
                )
                for partition in topic.partitions
            ],
        )
        for topic in request.topics
    ]
    nodes = [Node(voter.node_id, [Listener(LISTENER, voter.host, voter.port)]) for voter in status.voters]
    return DescribeQuorumResponse(error_message=None, topics=topics, nodes=nodes)


def _partition(status: QuorumStatus, observers: list[int], now_ms: int) -> PartitionData:
    known = {observer.node_id: observer for observer in status.observers}
    return PartitionData(
        error_message=None,
        leader_id=UNKNOWN if status.leader_id is None else status.leader_id,
        leader_epoch=status.term,
        # A Raft index names the last entry, while Kafka's offsets name the entry after it.
        high_watermark=status.commit_index + 1,
        current_voters=[_voter(status, voter, now_ms) for voter in status.voters],
        observers=[_follower(broker_id, known.get(broker_id), now_ms) for broker_id in observers],
    )


def _voter(status: QuorumStatus, voter: VoterStatus, now_ms: int) -> ReplicaState:
    if voter.node_id != status.node_id or voter.node_id != status.leader_id:
        return _follower(voter.node_id, voter, now_ms)
    return ReplicaState(
        voter.node_id,
        replica_directory_id=voter.directory_id or NO_UUID,
        log_end_offset=status.log_end_index + 1,
        last_fetch_timestamp=now_ms,  # as in Kafka, so that the leader does not look silent
        last_caught_up_timestamp=now_ms,
    )


def _follower(node_id: int, follower: VoterStatus | ObserverStatus | None, now_ms: int) -> ReplicaState:
    if follower is None:
        return ReplicaState(node_id, log_end_offset=UNKNOWN)
    last_fetch_ms = UNKNOWN if follower.silent_ms is None else now_ms - follower.silent_ms
    return ReplicaState(
        node_id,
        replica_directory_id=follower.directory_id or NO_UUID,
        log_end_offset=UNKNOWN if follower.match_index is None else follower.match_index + 1,
        last_fetch_timestamp=last_fetch_ms,
        last_caught_up_timestamp=UNKNOWN if follower.lag else last_fetch_ms,
    )
