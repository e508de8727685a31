"""The route `/replication-throttle`: how many bytes per second a broker may fetch for replicas that move to it.

The throttle never slows down the replicas that a broker has already, so a forgotten throttle does no harm.
"""

from typing import Annotated

from aiohttp import web
from msgspec import Meta, Struct

from api.http.access.needs import ALTER_CONFIGS, DESCRIBE_CONFIGS
from api.http.protocol.answers import Resource
from api.http.routing.consequences import (
    NO_CONSEQUENCES,
)
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import CLUSTER
from api.http.routing.resources import Links
from api.http.routing.route import SecondCopy
from metadata.integers import MAX_INT64
from metadata.requests import SetReplicationThrottleRequest


class NewReplicationThrottle(Struct, forbid_unknown_fields=True):
    bytes_per_s: Annotated[int, Meta(ge=1, le=MAX_INT64)] | None
    """How many bytes per second each broker may fetch for replicas that move to it. Null removes the limit."""


class ReplicationThrottleData(Resource, tag="KraftReplicationThrottle"):
    bytes_per_s: int | None
    """How many bytes per second each broker may fetch for replicas that move to it. Null if there is no limit."""


@route("GET", CLUSTER + "/replication-throttle", "getKraftReplicationThrottle", needs=DESCRIBE_CONFIGS)
async def get_throttle(request: web.Request, context: Context) -> ReplicationThrottleData:
    """Show the throttle for reassignments."""
    return _resource(request, context)


@route(
    "PUT",
    CLUSTER + "/replication-throttle",
    "updateKraftReplicationThrottle",
    needs=ALTER_CONFIGS,
    second_copy=SecondCopy.HARMLESS,
    consequences=NO_CONSEQUENCES,
    example={"bytes_per_s": 50_000_000},
)
async def put_throttle(request: web.Request, context: Context, body: NewReplicationThrottle) -> ReplicationThrottleData:
    """Throttle reassignments: limit how fast a broker copies its new replicas.

    It does not slow down replicas that are in place, so a forgotten throttle does no harm.
    """
    await context.admin(SetReplicationThrottleRequest(bytes_per_s=body.bytes_per_s))
    return _resource(request, context)


def _resource(request: web.Request, context: Context) -> ReplicationThrottleData:
    links = Links(request)
    return ReplicationThrottleData(
        metadata=links.metadata("/replication-throttle"),
        cluster_id=links.cluster_id,
        bytes_per_s=context.node.image.replication_throttle_bytes_per_s,
    )
