"""The route `GET /brokers/{broker_id}/partition-replicas`, which lists a broker's replicas in pages."""

from __future__ import annotations

from typing import TYPE_CHECKING

from api.http.cluster.brokers import find_broker
from api.http.protocol.replies import json_reply
from api.http.routing.context import context_of
from api.http.routing.declared_input import query_of
from api.http.routing.resources import Links, next_path
from api.http.topics.partition_listing import PageQuery, page_of, partitions_of, take_page
from api.http.topics.partition_resources import ReplicaDataList, replica_resource
from api.http.topics.partition_states import StateQuery, partition_states

if TYPE_CHECKING:
    from aiohttp import web


async def list_replicas(request: web.Request) -> web.Response:
    broker_id = find_broker(request).broker_id
    page = page_of(query_of(request, PageQuery))
    context = context_of(request)
    image = context.node.image
    found, after = await take_page(
        partitions_of(image, page), page, lambda topic, index: broker_id in topic.partitions[index].replicas
    )
    states = await partition_states(
        context, found, StateQuery("/partitions", {**request.query, "broker_id": str(broker_id)}), may_forward=True
    )
    links, path, data = Links(request), f"/brokers/{broker_id}/partition-replicas", []
    for topic, index in found:
        leader, state = image.leader_of(topic, index), states.get((topic.name, index))
        leader_id = None if leader is None else leader.broker_id
        data.append(replica_resource(links, topic, index, broker_id, leader_id=leader_id, state=state))
    following = None if after is None else next_path(path, request, after)
    return json_reply(links.list_of(ReplicaDataList, path, data, following=following))
