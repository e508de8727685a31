"""The route `GET /brokers/{broker_id}/partition-replicas`, which lists a broker's replicas in pages."""

from __future__ import annotations

from aiohttp import web

from api.http.access.needs import SEE_TOPICS
from api.http.forwarding.unanswered import silent_partitions
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import BROKER
from api.http.routing.resources import Links, next_path
from api.http.topics.partition_listing import PageQuery, page_of, partitions_of, take_page
from api.http.topics.partition_resources import ReplicaDataList, replica_resource
from api.http.topics.partition_states import StateQuery, partition_states
from metadata.image import Broker


@route("GET", BROKER + "/partition-replicas", "listKafkaReplicasByBroker", needs=SEE_TOPICS)
async def list_replicas(request: web.Request, context: Context, broker: Broker, query: PageQuery) -> ReplicaDataList:
    """List the replicas that a broker holds, in pages."""
    broker_id = broker.broker_id
    page = page_of(query)
    image = context.node.image
    found, after = await take_page(
        partitions_of(image, page), page, lambda topic, index: broker_id in topic.partitions[index].replicas
    )
    states = await partition_states(
        context, found, StateQuery("/partitions", {**request.query, "broker_id": str(broker_id)}), may_forward=True
    )
    links = Links(request)
    path = f"/brokers/{broker_id}/partition-replicas"
    data = []
    for topic, index in found:
        leader = image.leader_of(topic, index)
        state = states.get((topic.name, index))
        leader_id = None if leader is None else leader.broker_id
        data.append(replica_resource(links, topic, index, broker_id, leader_id=leader_id, state=state))
    following = None if after is None else next_path(path, request, after)
    unanswered = silent_partitions(context, found, states)
    return links.list_of(ReplicaDataList, path, data, following=following, unanswered=unanswered)
