"""ListOffsets of a new leader: it refuses what it cannot know yet (S12, KIP-207)."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

from api.kafka.records.list_offsets import handle
from broker.replication.replica import ACKS_ALL, Replica
from metadata.image import Topic
from tests.broker.replication.brokers import TOPIC_ID, batch, brokers, state_of
from wire.errors import ErrorCode
from wire.messages.headers import RequestHeader
from wire.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic

WRITTEN_MS = 1_000


def asked_of(replica: Replica, timestamp: int) -> tuple[ErrorCode, int]:
    """(error, offset), as the broker of this replica answers a consumer."""
    topic = Topic(topic_id=TOPIC_ID, name="pay", partitions=(state_of((1, 2)),))
    image = SimpleNamespace(topic=lambda _name: topic)
    authorizer = SimpleNamespace(is_off=True)
    node = SimpleNamespace(image=image, authorizer=authorizer, replica=lambda _topic_id, _partition: replica)
    node.coordinators = node.clock = Mock()
    caller: Any = SimpleNamespace(listener=SimpleNamespace(context=SimpleNamespace(node=node)))
    partition = ListOffsetsPartition(timestamp=timestamp)
    request = ListOffsetsRequest(replica_id=-1, topics=[ListOffsetsTopic("pay", [partition])])
    (answer,) = handle.handle(caller, RequestHeader(api_version=9), request).topics[0].partitions
    return ErrorCode(answer.error_code), answer.offset


async def test_a_new_leader_says_of_no_time_that_nothing_is_there(tmp_path: Path) -> None:
    """Its high watermark lags behind its predecessor's; a client that got "not found" would skip that record."""
    async with brokers(tmp_path, 2) as (first, second):
        state = state_of((1, 2))
        leader, follower = first.lead(state), second.follow(first, state)
        written = await leader.append(batch(b"a"), acks=ACKS_ALL, timeout_ms=20_000)
        assert asked_of(leader, WRITTEN_MS) == (ErrorCode.NONE, written.base_offset)
        assert asked_of(leader, WRITTEN_MS + 1) == (ErrorCode.NONE, -1)
        assert follower is second.lead(state_of((1, 2), leader=2, leader_epoch=2, partition_epoch=1))
        assert not follower.knows_high_watermark
        assert asked_of(follower, -2) == (ErrorCode.NONE, 0)
        for timestamp in (-1, WRITTEN_MS, WRITTEN_MS + 1):
            assert asked_of(follower, timestamp) == (ErrorCode.OFFSET_NOT_AVAILABLE, -1)
