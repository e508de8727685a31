"""The routes that describe brokers (addresses, state, replica counts and lag), and that drain or remove a broker.

Only the leader of a partition knows how far its followers lag. With `?lag=1` this node therefore asks each broker in
service once. Each of these returns one entry for each follower broker, however many partitions there are.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from typing import Final, NamedTuple

import msgspec
from aiohttp import web
from msgspec import UNSET, Struct, UnsetType

from api.http.access.needs import ALTER_CLUSTER, LOGIN
from api.http.forwarding.forwarder import forwarder_of
from api.http.forwarding.unanswered import broker_names, silent_controller
from api.http.protocol.answers import Answer, PartialListing, Relationship, Resource
from api.http.protocol.errors import ApiError
from api.http.protocol.media import V2_MEDIA_TYPES
from api.http.protocol.query import Query
from api.http.routing.consequences import (
    NO_CONSEQUENCES,
    BrokerRemoval,
    Proposal,
    ProposedRequest,
)
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import BROKER, CLUSTER
from api.http.routing.paths import is_forwarded
from api.http.routing.resources import Links
from api.http.routing.route import SecondCopy
from api.http.topics.partition_states import ASK_TIMEOUT_S, followers_of
from metadata.image import Broker, Endpoint, Image
from metadata.requests import DrainBrokerRequest, UnregisterBrokerRequest
from wire.errors import RefusedError


class BrokerQuery(Query):
    lag: bool = False
    """If true, the response also says how far each broker's replicas are behind. This asks all leaders."""


class EndpointData(Answer):
    host: str
    port: int


class BrokerData(Resource, tag="KafkaBroker"):
    broker_id: int
    host: str
    """The host of the broker's first Kafka listener, or of its HTTP API if it has none. `port` belongs to this host."""
    port: int
    rack: str | None
    broker_epoch: int
    """The number of the broker's registration, which grows with each start of the broker."""
    is_fenced: bool
    """Whether the broker is offline, because it has stopped or the controller does not get its heartbeats."""
    is_draining: bool
    """Whether the broker is shutting down and is handing its leaderships to other brokers."""
    is_drained: bool
    """Whether an operator has marked the broker to be emptied.

    The cluster then does not give it replicas or a vote automatically.
    """
    replicas_count: int
    leaders_count: int
    out_of_sync_replicas_count: int
    listeners: dict[str, EndpointData]
    """The advertised Kafka listeners, by name."""
    replication_listener: str | None
    """The name of the listener that followers fetch from. Null if the broker has no Kafka listener."""
    http: EndpointData
    peer: EndpointData
    """The address at which other nodes reach the broker for the metadata quorum."""
    configs: Relationship
    partition_replicas: Relationship
    lag_offsets_max: int | UnsetType | None = UNSET
    """Only with `lag`: the largest lag of any of the broker's replicas, in offsets.

    It is null if no leader knows a lag, or if the leader of one of these replicas does not respond.
    """
    lag_offsets_total: int | UnsetType | None = UNSET
    unanswered: list[str] | UnsetType = UNSET
    """What has not responded, as in a list. It is absent if nothing is missing, and in the entries of a list."""


class BrokerDataList(PartialListing, tag="KafkaBrokerList"):
    data: list[BrokerData]


class Holdings(NamedTuple):
    """For each broker id, the numbers of its replicas, of its leaderships, and of its replicas that are not in sync."""

    replicas: Counter[int]
    leaders: Counter[int]
    out_of_sync: Counter[int]


class Lag(Struct):
    """How many offsets a broker's replicas are behind their leaders, counting only the leaders that have responded."""

    broker_id: int = -1
    lag_offsets_max: int | None = None
    lag_offsets_total: int | None = None


class _OtherNode(Struct):
    """The part of another node's answer that this node needs."""

    data: list[Lag]


_decoder: Final = msgspec.json.Decoder(_OtherNode)
Lags = dict[int, Lag]


@route("GET", CLUSTER + "/brokers", "listKafkaBrokers", needs=LOGIN)
async def list_brokers(request: web.Request, context: Context, query: BrokerQuery) -> BrokerDataList:
    """List the brokers."""
    links = Links(request)
    image = context.node.image
    holdings = _holdings(image)
    lags, silent_ids = await _lags(request, context) if query.lag else (None, set())
    brokers = [_broker(links, broker, holdings, lags) for _, broker in sorted(image.brokers.items())]
    unanswered = [*silent_controller(context), *broker_names(silent_ids)]
    return links.list_of(BrokerDataList, "/brokers", brokers, unanswered=unanswered)


@route("GET", BROKER, "getKafkaBroker", needs=LOGIN)
async def get_broker(request: web.Request, context: Context, query: BrokerQuery, broker: Broker) -> BrokerData:
    """Describe a broker: its addresses, its state and what it holds."""
    lags, silent_ids = await _lags(request, context) if query.lag else (None, set())
    described = _broker(Links(request), broker, _holdings(context.node.image), lags)
    described.unanswered = [*silent_controller(context), *broker_names(silent_ids)] or UNSET
    return described


async def _removal_consequences(proposed: ProposedRequest) -> AsyncIterator[Proposal]:
    yield BrokerRemoval(proposed.number("broker_id"))


@route(
    "DELETE",
    BROKER,
    "deleteKafkaBroker",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.HARMLESS,
    consequences=_removal_consequences,
    errors={400: "the broker is running or has replicas: stop it, or reassign its replicas first"},
)
async def delete_broker(context: Context, broker: Broker) -> None:
    """Remove a broker that is permanently gone."""
    await context.admin(UnregisterBrokerRequest(broker_id=broker.broker_id))


@route(
    "PUT",
    BROKER + "/drained",
    "markKraftBrokerDrained",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.HARMLESS,
    consequences=NO_CONSEQUENCES,
)
async def put_drained(context: Context, broker: Broker) -> None:
    """Mark a broker as drained, so that it gets no replicas and no vote automatically.

    Its replicas stay until they are reassigned. A reassignment to the broker removes the mark.
    """
    await context.admin(DrainBrokerRequest(broker_id=broker.broker_id))


class BrokersV2(Answer):
    brokers: list[int]
    """The brokers' ids."""


@route("GET", "/brokers", "listBrokersV2", needs=LOGIN, media_types=V2_MEDIA_TYPES)
async def list_brokers_v2(context: Context) -> BrokersV2:
    """List the ids of the brokers."""
    return BrokersV2(brokers=sorted(context.node.image.brokers))


def _broker(links: Links, broker: Broker, holdings: Holdings, lags: Lags | None) -> BrokerData:
    broker_id = broker.broker_id
    reached = next(iter(broker.listeners.values()), broker.http)
    resource = BrokerData(
        metadata=links.metadata(f"/brokers/{broker_id}"),
        cluster_id=links.cluster_id,
        broker_id=broker_id,
        host=reached.host,
        port=reached.port,
        rack=broker.rack,
        broker_epoch=broker.epoch,
        is_fenced=broker.fenced,
        is_draining=broker.in_controlled_shutdown,
        is_drained=broker.mark == "drained",
        replicas_count=holdings.replicas[broker_id],
        leaders_count=holdings.leaders[broker_id],
        out_of_sync_replicas_count=holdings.out_of_sync[broker_id],
        listeners={name: _endpoint(at) for name, at in sorted(broker.listeners.items())},
        replication_listener=broker.replication_listener,
        http=_endpoint(broker.http),
        peer=_endpoint(broker.peer),
        configs=links.relationship(f"/brokers/{broker_id}/configs"),
        partition_replicas=links.relationship(f"/brokers/{broker_id}/partition-replicas"),
    )
    if lags is not None:
        lag = lags.get(broker_id) or Lag()
        resource.lag_offsets_max = lag.lag_offsets_max
        resource.lag_offsets_total = lag.lag_offsets_total
    return resource


def _endpoint(at: Endpoint) -> EndpointData:
    return EndpointData(host=at.host, port=at.port)


def _holdings(image: Image) -> Holdings:
    held = Holdings(Counter(), Counter(), Counter())
    for topic in image.topics.values():
        for index, partition in enumerate(topic.partitions):
            held.replicas.update(partition.replicas)
            held.out_of_sync.update([b for b in partition.replicas if b not in partition.in_sync_replicas])
            if (leader := image.leader_of(topic, index)) is not None:
                held.leaders[leader.broker_id] += 1
    return held


async def _lags(request: web.Request, context: Context) -> tuple[Lags, set[int]]:
    """Return each broker's lag, merged from all leaders in service, and the ids of those that have not responded.

    The followers of a silent leader have no lag in the result. A forwarded request gets only this leader's view.
    """
    node = context.node
    image = node.image  # while the others are asked, a silent leader's partitions may get new leaders
    found = [_local_lags(context)]
    silent_ids = set[int]()
    if not is_forwarded(request):
        others = [b for b in image.brokers.values() if b.broker_id != node.broker_id and not b.fenced]
        answers = await asyncio.gather(*(_request_lags(context, broker) for broker in others))
        found += [lags for lags in answers if lags is not None]
        silent_ids = {broker.broker_id for broker, lags in zip(others, answers, strict=True) if lags is None}
    merged: Lags = {}
    for lags in found:
        for broker_id, lag in lags.items():
            merged[broker_id] = _merge(merged.get(broker_id), lag)
    unknown_ids = _followers_of(image, silent_ids) if silent_ids else set()
    return {broker_id: lag for broker_id, lag in merged.items() if broker_id not in unknown_ids}, silent_ids


def _followers_of(image: Image, leader_ids: set[int]) -> set[int]:
    return {
        broker_id
        for topic in image.topics.values()
        for partition in topic.partitions
        if partition.leader in leader_ids
        for broker_id in partition.replicas
        if broker_id != partition.leader
    }


def _local_lags(context: Context) -> Lags:
    """Return the lag of each broker that follows partitions which this broker leads."""
    node = context.node
    lags = dict[int, Lag]()
    for topic in node.image.topics.values():
        for index, partition in enumerate(topic.partitions):
            if partition.leader != node.broker_id:
                continue
            try:
                followers = followers_of(node.replica(topic.topic_id, index))
            except RefusedError:
                continue
            for follower in followers:
                if follower.lag is not None:
                    lag = Lag(follower.broker_id, follower.lag, follower.lag)
                    lags[follower.broker_id] = _merge(lags.get(follower.broker_id), lag)
    return lags


def _merge(known: Lag | None, other: Lag) -> Lag:
    if known is None or known.lag_offsets_max is None or known.lag_offsets_total is None:
        return other
    if other.lag_offsets_max is None or other.lag_offsets_total is None:
        return known
    return Lag(
        known.broker_id,
        max(known.lag_offsets_max, other.lag_offsets_max),
        known.lag_offsets_total + other.lag_offsets_total,
    )


async def _request_lags(context: Context, broker: Broker) -> Lags | None:
    try:
        answer = await forwarder_of(context).get(broker, "/brokers", query={"lag": "1"}, timeout_s=ASK_TIMEOUT_S)
        return {lag.broker_id: lag for lag in _decoder.decode(answer.body).data}
    except (ApiError, msgspec.DecodeError):
        return None
