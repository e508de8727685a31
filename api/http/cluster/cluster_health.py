"""The quorum's state, the cluster's health, and whether this node is alive and ready."""

import contextlib
import dataclasses
from typing import Annotated, Final, Literal

import msgspec
from aiohttp import web
from msgspec import UNSET, Meta, UnsetType

from api.http.cluster.partition_outcomes import NamedPartition
from api.http.protocol.answers import Answer
from api.http.protocol.errors import RETRIABLE, ApiError
from api.http.protocol.query import Query
from api.http.protocol.replies import json_reply
from api.http.routing.context import context_of
from api.http.routing.declared_input import query_of
from api.http.routing.paths import check_cluster, is_forwarded
from metadata.remote.remote_state import RemoteState

LEADER_TIMEOUT_S: Final = 1.0
NAMED_DEFAULT: Final = 100
NAMED_MAX: Final = 10_000


class VoterData(Answer):
    """A voter. Only the quorum's leader knows its progress: otherwise that is null."""

    node_id: int
    host: str
    port: int
    match_index: int | None
    """The last entry of the leader's log that the voter has."""
    lag: int | None
    """How many entries it lacks."""
    last_heard_ms: int | None
    """The time since its last answer."""
    directory_ok: bool
    """Whether it has the metadata directory with which it became a voter."""


class QuorumData(Answer, tag_field="kind", tag="KraftQuorum"):
    """The metadata quorum, as its leader sees it, or else the node that was asked."""

    cluster_id: str
    node_id: int
    """The node whose view this is."""
    term: int
    leader_id: int | None
    commit_index: int
    """The last entry that a majority has."""
    last_applied: int
    log_start_index: int
    log_end_index: int
    snapshot_index: int
    voters: list[VoterData]


class HealthQuery(Query):
    limit: Annotated[int, Meta(ge=0, le=NAMED_MAX)] = NAMED_DEFAULT
    """How many partitions each list names at most."""


class StoreData(Answer):
    """The cluster's store."""

    checkpoint: int | None
    """The number of the newest checkpoint; null before the first."""
    checkpoint_age_ms: int | None
    """What a lost cluster would lose."""
    size_bytes: int
    """Of the records in the store."""
    waiting_bytes: int
    """Of the records of stored topics that the store does not have yet."""


class HealthData(Answer, tag_field="kind", tag="KraftHealth"):
    """The cluster's health. The counts are of all partitions, the lists name the first ones."""

    cluster_id: str
    healthy: bool
    reasons: list[str]
    """What is wrong, and what to do about it."""
    notices: list[str]
    """What an operator should know although nothing is wrong now, such as records that are set aside."""
    brokers_count: int
    fenced_brokers: list[int]
    draining_brokers: list[int]
    topics_count: int
    partitions_count: int
    leaderless_partitions_count: int
    leaderless_partitions: list[NamedPartition]
    under_replicated_partitions_count: int
    under_replicated_partitions: list[NamedPartition]
    under_min_isr_partitions_count: int
    under_min_isr_partitions: list[NamedPartition]
    """Fewer replicas are in sync than writes with `acks=all` need."""
    at_min_isr_partitions_count: int
    at_min_isr_partitions: list[NamedPartition]
    """Just as many replicas are in sync as writes with `acks=all` need."""
    reassigning_partitions_count: int
    reassigning_partitions: list[NamedPartition]
    offline_replicas_count: int
    """Replicas on fenced brokers."""
    one_machine_partitions_count: int
    one_machine_partitions: list[NamedPartition]
    """All replicas are on the same machine, although brokers on others are in service."""
    remote_storage: StoreData | None
    """null while no topic is stored."""


class Liveness(Answer):
    status: Literal["alive"] = "alive"


class Readiness(Answer):
    ready: bool
    reasons: list[str]
    """Why the node is not ready."""
    error_code: int | UnsetType = UNSET
    message: str | UnsetType = UNSET


async def get_quorum(request: web.Request) -> web.Response:
    """Return the quorum's state from its leader, which alone knows each voter's progress, or else from this node."""
    context = context_of(request)
    check_cluster(context, request)
    node = context.node
    leader_id = node.quorum.leader_id
    leader = None if leader_id is None else node.image.brokers.get(leader_id)
    if leader is not None and leader_id != node.broker_id and not is_forwarded(request):
        with contextlib.suppress(ApiError):
            answer = await context.forwarder.get(leader, "/quorum", timeout_s=LEADER_TIMEOUT_S)
            return json_reply(msgspec.Raw(answer.body))
    status = {"cluster_id": node.cluster_id, **dataclasses.asdict(node.quorum.status())}
    return json_reply(msgspec.convert({"kind": "KraftQuorum", **status}, QuorumData))


async def get_health(request: web.Request) -> web.Response:
    """Return all counts, and the first `limit` names of each kind; `GET C/partitions?state=` lists all by page."""
    context = context_of(request)
    check_cluster(context, request)
    limit = query_of(request, HealthQuery).limit
    health, image = context.node.health(), context.node.image

    def first(partitions: list[tuple[str, int]]) -> list[NamedPartition]:
        return [NamedPartition(topic, partition) for topic, partition in partitions[:limit]]

    return json_reply(
        HealthData(
            cluster_id=context.node.cluster_id,
            healthy=health.healthy,
            reasons=health.reasons,
            notices=health.notices,
            brokers_count=len(image.brokers),
            fenced_brokers=health.fenced_brokers,
            draining_brokers=sorted(b.broker_id for b in image.brokers.values() if b.in_controlled_shutdown),
            topics_count=len(image.topics),
            partitions_count=sum(len(topic.partitions) for topic in image.topics.values()),
            leaderless_partitions_count=len(health.leaderless),
            leaderless_partitions=first(health.leaderless),
            under_replicated_partitions_count=len(health.under_replicated),
            under_replicated_partitions=first(health.under_replicated),
            under_min_isr_partitions_count=len(health.under_min_in_sync),
            under_min_isr_partitions=first(health.under_min_in_sync),
            at_min_isr_partitions_count=len(health.at_min_in_sync),
            at_min_isr_partitions=first(health.at_min_in_sync),
            reassigning_partitions_count=len(health.reassigning),
            reassigning_partitions=first(health.reassigning),
            offline_replicas_count=len(health.offline_replicas),
            one_machine_partitions_count=len(health.on_one_machine),
            one_machine_partitions=first(health.on_one_machine),
            remote_storage=_store_data(image.remote, health.bytes_waiting_for_store, context.node.clock.wall_ms()),
        )
    )


def _store_data(remote: RemoteState, waiting_bytes: int | None, now_ms: int) -> StoreData | None:
    if waiting_bytes is None:
        return None
    return StoreData(
        checkpoint=None if remote.checkpoint is None else remote.checkpoint.number,
        checkpoint_age_ms=None if remote.checkpoint is None else max(0, now_ms - remote.checkpoint_ms),
        size_bytes=sum(stored.size_bytes for topic in remote.topics.values() for stored in topic.values()),
        waiting_bytes=waiting_bytes,
    )


async def get_alive(_request: web.Request) -> web.Response:
    """Answer if the event loop runs. Checks nothing else: a restart would not help a node that waits for others."""
    return json_reply(Liveness())


async def get_ready(request: web.Request) -> web.Response:
    reasons = context_of(request).node.readiness()
    if not reasons:
        return json_reply(Readiness(ready=True, reasons=[]))
    message = f"not ready: {'; '.join(reasons)}"
    answer = Readiness(error_code=RETRIABLE, message=message, ready=False, reasons=reasons)
    return json_reply(answer, status=503, headers={"Retry-After": "1"})
