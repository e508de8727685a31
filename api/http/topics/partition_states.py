"""Collects the offsets of partitions and their followers, from this node's replicas and from the other leaders.

Every other leader gets one request, all at the same time, and returns the states of only the partitions that it leads.
If a leader does not answer in time, its states are left out, because a listing must not fail when one broker is down.
"""

import asyncio
import time
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from itertools import starmap
from typing import Final, NamedTuple
from uuid import UUID

import msgspec
from aiohttp import web
from msgspec import Struct

from api.http.forwarding.forwarder import forwarder_of
from api.http.protocol.errors import ApiError
from api.http.protocol.replies import json_reply
from api.http.routing.context import Context
from broker.node import Node
from broker.replication.leader_sync_wait import wait_for_leader_syncs
from broker.replication.replica import Replica
from broker.steps import Pace
from metadata.image import Broker, Topic
from wire.errors import RefusedError

ASK_TIMEOUT_S: Final = 1.0
SYNC_TIMEOUT_S: Final = ASK_TIMEOUT_S / 2
"""How long a leader waits for its own fsync before it reports. It must be well within `ASK_TIMEOUT_S`."""
UNKNOWN_OFFSET: Final = -1


class FollowerState(Struct):
    """A follower's progress, as the leader knows it from the follower's fetches. It counts only synced records."""

    broker_id: int
    is_in_sync: bool
    log_end_offset: int | None
    """The end of the follower's synced log, or null if the follower has not fetched in this leader epoch."""
    lag: int | None
    caught_up_ms_ago: int | None
    """How long ago the follower last had all records: 0 if it has them, null if it never had in this leader epoch."""


class StoredState(Struct):
    """What tiered storage holds of a partition."""

    size_bytes: int
    end_offset: int
    """The offset below which remote storage has the partition's records."""
    local_start_offset: int
    """The first offset on the leader's disk. Earlier records are only in remote storage."""
    waiting_bytes: int
    """The size of the records on the leader's disk that remote storage does not have yet."""


class PartitionState(Struct):
    """The offsets and followers of a partition, as its leader knows them."""

    topic_name: str
    partition_id: int
    log_start_offset: int
    high_watermark: int | None
    """The high watermark, or None while a new leader does not know it yet (KIP-207).

    The new leader's own value could be below records that were acknowledged already.
    """
    log_end_offset: int
    size_bytes: int
    followers: list[FollowerState]
    last_stable_offset: int | None = None
    has_transactions: bool = False
    remote: StoredState | None = None
    bytes_in: int | None = None
    bytes_out: int | None = None

    def __post_init__(self) -> None:
        if self.high_watermark is None:
            self.last_stable_offset = None


class _Answer(Struct):
    data: list[PartitionState]


class StateQuery(NamedTuple):
    """The request with which this node asks the other leaders for their partitions' states.

    `path` is relative to the cluster's URL. Its route answers a forwarded request with `states_reply`.
    """

    path: str
    query: dict[str, str] | None = None
    topic_id: UUID | None = None
    as_node: bool = False
    """Whether to ask with this node's identity, because the client may see the states but may not use `path`."""


PartitionKey = tuple[str, int]
States = dict[PartitionKey, PartitionState]

_decoder: Final = msgspec.json.Decoder(_Answer)


async def partition_states(
    context: Context, partitions: Iterable[tuple[Topic, int]], state_query: StateQuery, *, may_forward: bool
) -> States:
    """Return the state of each partition as its leader reports it, keyed by topic name and partition number.

    Partitions whose leader does not answer are left out. Without `may_forward`, no other node is asked, so the result
    has only the partitions that this node leads.
    """
    image = context.node.image
    node = context.node
    elsewhere: dict[int, Broker] = {}
    here: list[tuple[Topic, int, Replica]] = []
    pace = Pace()
    for topic, partition in partitions:
        await pace.pause_if_due()
        leader = image.leader_of(topic, partition)
        if leader is None:
            continue
        if leader.broker_id != node.broker_id:
            elsewhere[leader.broker_id] = leader
        else:
            with suppress(RefusedError):
                here.append((topic, partition, node.replica(topic.topic_id, partition)))
    await wait_for_leader_syncs([replica for _, _, replica in here], node.purgatory, timeout_s=SYNC_TIMEOUT_S)
    states: States = {
        (state.topic_name, state.partition_id): state
        for state in await pace.collect(starmap(partial(_local_state, node), here))
    }
    if elsewhere and may_forward:
        for found in await asyncio.gather(
            *(_request_states(context, broker, state_query) for broker in elsewhere.values())
        ):
            for state in found:
                states.setdefault((state.topic_name, state.partition_id), state)
    return states


def _local_state(node: Node, topic: Topic, partition: int, replica: Replica) -> PartitionState:
    log = replica.log
    return PartitionState(
        topic.name,
        partition,
        replica.earliest_offset,
        replica.high_watermark if replica.knows_high_watermark else None,
        log.log_end_offset,
        log.size_bytes,
        followers_of(replica),
        replica.last_stable_offset,
        log.producers.has_transactions,
        _remote_state(node, replica) if log.config.remote_storage_enable else None,
        replica.bytes_in,
        replica.bytes_out,
    )


def _remote_state(node: Node, replica: Replica) -> StoredState:
    log = replica.log
    remote = node.remote.uploaded(replica.log)
    return StoredState(remote.size_bytes, remote.end_offset, log.log_start_offset, node.remote.waiting_bytes(replica))


def followers_of(replica: Replica) -> list[FollowerState]:
    end = replica.log.log_end_offset
    now_ms = time.monotonic() * 1000
    found = []
    for state in replica.follower_states():
        is_known = state.log_end_offset != UNKNOWN_OFFSET
        caught_up_ms = state.last_caught_up_ms
        lag = max(0, end - state.log_end_offset) if is_known else None
        ago_ms: int | None
        if caught_up_ms is None:
            ago_ms = None
        elif lag == 0:
            ago_ms = 0
        else:
            ago_ms = max(0, int(now_ms - caught_up_ms))
        found.append(
            FollowerState(state.broker_id, state.is_in_sync, state.log_end_offset if is_known else None, lag, ago_ms)
        )
    return found


def states_reply(states: States) -> web.Response:
    """Return the answer for another node that has asked for the states of the partitions which this node leads."""
    return json_reply({"data": list(states.values())})


async def _request_states(context: Context, broker: Broker, state_query: StateQuery) -> list[PartitionState]:
    try:
        answer = await forwarder_of(context).get(
            broker,
            state_query.path,
            query=state_query.query,
            topic_id=state_query.topic_id,
            timeout_s=ASK_TIMEOUT_S,
            as_node=state_query.as_node,
        )
        return _decoder.decode(answer.body).data
    except (ApiError, msgspec.DecodeError):
        return []
