"""The requests of a member of the group `g`: find the coordinator, join, sync and commit."""

import asyncio

from tests.api.kafka.harness.raw_client import RawClient
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.find_coordinator import FindCoordinatorRequest
from wire.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse
from wire.messages.offset_commit import OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic
from wire.messages.offset_fetch import (
    OffsetFetchRequest,
)
from wire.messages.sync_group import SyncGroupRequest, SyncGroupRequestAssignment
from wire.schema import NO_UUID

SUBSCRIBED_TO_T = b"\0\0\0\0\0\1\0\1t\xff\xff\xff\xff"


async def coordinator(client: RawClient, group: str = "g") -> None:
    """Until the group's partition was read."""
    await client.ask(ApiKey.FIND_COORDINATOR, FindCoordinatorRequest(coordinator_keys=[group]))
    async with asyncio.timeout(30):
        while (await client.ask(ApiKey.OFFSET_FETCH, OffsetFetchRequest(group, None), 7)).error_code:  # noqa: ASYNC110 - another end
            await asyncio.sleep(0.01)  # sleeps: the pause of a client that retries


def joining(member_id: str = "", **more) -> JoinGroupRequest:
    protocols = [JoinGroupRequestProtocol("range", SUBSCRIBED_TO_T)]
    return JoinGroupRequest(
        more.pop("group", "g"), 10_000, 10_000, member_id, more.pop("instance", None), "consumer", protocols
    )


async def stable(client: RawClient, version: int = 9) -> JoinGroupResponse:
    """One member, which has everything."""
    await coordinator(client)
    joined = await client.ask(ApiKey.JOIN_GROUP, joining(), version)
    if joined.error_code == ErrorCode.MEMBER_ID_REQUIRED:
        joined = await client.ask(ApiKey.JOIN_GROUP, joining(joined.member_id), version)
    assert joined.error_code == ErrorCode.NONE
    await client.ask(ApiKey.SYNC_GROUP, syncing(joined), 4)
    return joined


def syncing(joined: JoinGroupResponse, data: bytes = b"all") -> SyncGroupRequest:
    return SyncGroupRequest(
        "g", joined.generation_id, joined.member_id, None, "consumer", "range",
        [SyncGroupRequestAssignment(joined.member_id, data)],
    )  # fmt: skip


async def commit(
    client: RawClient,
    offset: int,
    *,
    group="g",
    topic="t",
    version=9,
    generation=-1,
    member="",
    topic_id=None,
    retention_ms=-1,
) -> ErrorCode:
    partitions = [OffsetCommitRequestPartition(0, offset, 5, "note")]
    topics = [OffsetCommitRequestTopic("" if topic_id else topic, topic_id or NO_UUID, partitions)]
    request = OffsetCommitRequest(group, generation, member, None, retention_ms, topics)
    answer = await client.ask(ApiKey.OFFSET_COMMIT, request, version)
    return ErrorCode(answer.topics[0].partitions[0].error_code)
