"""The controller accepts a broker's requests only from that broker's node (S9)."""

import uuid

import pytest

from broker.controller.active_controller import check_sender
from metadata.image import Endpoint
from metadata.requests import (
    AllocateProducerIdsRequest,
    AlterPartitionRequest,
    CreateTopicRequest,
    Heartbeat,
    InSyncReplicasChange,
    LostReplicasRequest,
    RegistrationRequest,
)
from wire.errors import ErrorCode, RefusedError

A_TOPIC = uuid.UUID(int=1)
A_CHANGE = InSyncReplicasChange(
    topic_id=A_TOPIC, partition=0, leader_epoch=0, partition_epoch=0, in_sync_replicas=((2, 5),)
)
OF_BROKER_2 = [
    AlterPartitionRequest(broker_id=2, broker_epoch=5, changes=(A_CHANGE,)),
    AllocateProducerIdsRequest(broker_id=2, broker_epoch=5),
    Heartbeat(broker_id=2, broker_epoch=5, applied_index=7),
    LostReplicasRequest(broker_id=2, broker_epoch=5, loss="MISSING", replicas=((A_TOPIC, 0),)),
    RegistrationRequest(
        broker_id=2,
        cluster_id="c",
        incarnation_id=A_TOPIC,
        directory_ids=(),
        http=Endpoint("h", 1),
        peer=Endpoint("h", 2),
    ),
]


@pytest.mark.parametrize("request_of_2", OF_BROKER_2, ids=lambda request: type(request).__name__)
def test_requests_of_broker_2_are_refused_from_node_3(request_of_2):
    check_sender(2, request_of_2)
    with pytest.raises(RefusedError) as caught:
        check_sender(3, request_of_2)
    assert caught.value.code == ErrorCode.INVALID_REQUEST


def test_any_node_may_forward_a_clients_request():
    check_sender(3, CreateTopicRequest(name="t"))
