"""The header `Kraft-Cluster`, with which a client says which cluster its request is meant for.

An address can lead to another cluster than the client thinks: through a tunnel, or because a node of another cluster
has taken the port. A client could ask first, but the address may change between its question and its request. So the
node checks the request itself.

The header's value is the cluster id, percent-encoded, and then a slash and the id of the formation if that is known. A
client that does not know its cluster yet sends `-`, and finds the value in the same header of the answer.

Invariant (N1): a node does nothing for a request that names another cluster.
"""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, Final
from urllib.parse import quote

from api.http.protocol.errors import OTHER_CLUSTER, ApiError, Outcome
from api.http.routing.route import route_of
from kraft_log.core.protocol.older_nodes import RELEASE_HEADER, UNKNOWN_TO_NODE
from kraft_log.core.release import VERSION
from wire.identifiers import uuid_to_text

if TYPE_CHECKING:
    from uuid import UUID

    from aiohttp import web

    from metadata.image import Image

CLUSTER_HEADER: Final = "Kraft-Cluster"


def check_expected_cluster(request: web.Request, image: Image) -> None:
    """Raise ApiError (421) if the request's header names another cluster.

    The refusal comes before the login, which is meant for the other cluster too. So it does not name this cluster.
    """
    expected = request.headers[CLUSTER_HEADER]
    own = _identity(image.cluster_id, image.formation_id)
    if expected in (own, "-"):
        return
    # A node without metadata does not know its formation, and neither does a client that has met only such nodes.
    if any(theirs != ours for theirs, ours in zip(expected.split("/", 1), own.split("/"), strict=False)):
        route = route_of(request)
        raise ApiError(
            421,
            OTHER_CLUSTER,
            f"this node does not belong to the cluster that the header {CLUSTER_HEADER} names: check the address",
            outcome=Outcome.NOT_WRITTEN if route is not None and route.is_write else None,
        )


def name_cluster(request: web.Request, response: web.StreamResponse, image: Image) -> None:
    """Name the cluster in a successful answer, if the client does not know all of its identity yet.

    That answer also names the node's release, and so does a refusal that a newer client may have caused.
    """
    own = _identity(image.cluster_id, image.formation_id)
    route = route_of(request)
    if request.headers[CLUSTER_HEADER] != own and response.status < 300 and route is not None and route.needs:
        response.headers[CLUSTER_HEADER] = own
        response.headers[RELEASE_HEADER] = VERSION
    elif response.status in UNKNOWN_TO_NODE:
        response.headers[RELEASE_HEADER] = VERSION


@lru_cache(maxsize=16)
def _identity(cluster_id: str, formation_id: UUID | None) -> str:
    return quote(cluster_id, safe="") + ("" if formation_id is None else f"/{uuid_to_text(formation_id)}")
