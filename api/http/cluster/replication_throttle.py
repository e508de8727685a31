"""The route `/replication-throttle`: how many bytes per second a broker may fetch for replicas that move to it.

The throttle never slows down the replicas that a broker has already, so a forgotten throttle does no harm.
"""

from typing import Annotated

from aiohttp import web
from msgspec import Meta, Struct

from api.http.protocol.answers import Resource
from api.http.protocol.replies import json_reply
from api.http.routing.context import Context, context_of
from api.http.routing.declared_input import json_body_of
from api.http.routing.paths import check_cluster
from api.http.routing.resources import Links
from metadata.integers import MAX_INT64
from metadata.requests import SetReplicationThrottleRequest


class NewReplicationThrottle(Struct, forbid_unknown_fields=True):
    bytes_per_s: Annotated[int, Meta(ge=1, le=MAX_INT64)] | None
    """How many bytes per second each broker may fetch for replicas that move to it. Null removes the limit."""


class ReplicationThrottleData(Resource, tag="KraftReplicationThrottle"):
    bytes_per_s: int | None
    """How many bytes per second each broker may fetch for replicas that move to it. Null if there is no limit."""


async def get_throttle(request: web.Request) -> web.Response:
    context = context_of(request)
    check_cluster(context, request)
    return _answer(request, context)


async def put_throttle(request: web.Request) -> web.Response:
    context = context_of(request)
    check_cluster(context, request)
    wanted = await json_body_of(request, NewReplicationThrottle)
    await context.admin(SetReplicationThrottleRequest(bytes_per_s=wanted.bytes_per_s))
    return _answer(request, context)


def _answer(request: web.Request, context: Context) -> web.Response:
    links = Links(request)
    return json_reply(
        ReplicationThrottleData(
            metadata=links.metadata("/replication-throttle"),
            cluster_id=links.cluster_id,
            bytes_per_s=context.node.image.replication_throttle_bytes_per_s,
        )
    )
