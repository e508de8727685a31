"""The route `/metadata-version`, which reads and raises the cluster's metadata version.

The version says which kinds of metadata the cluster may use. It can rise once all nodes run a newer release.
"""

from collections.abc import AsyncIterator

from aiohttp import web
from msgspec import Struct

from api.http.access.needs import ALTER_CLUSTER, LOGIN
from api.http.protocol.answers import Resource
from api.http.routing.consequences import Consequence, ProposedRequest, protection_ends
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import CLUSTER
from api.http.routing.resources import Links
from api.http.routing.route import SecondCopy
from metadata.bounds import VersionField
from metadata.image import LATEST_METADATA_VERSION
from metadata.requests import SetMetadataVersionRequest


class NewMetadataVersion(Struct, forbid_unknown_fields=True):
    version: VersionField


class MetadataVersionData(Resource, tag="KraftMetadataVersion"):
    version: int
    latest_version: int
    """The highest metadata version that the responding node supports."""
    older_broker_ids: list[int]
    """The brokers whose release does not support `latest_version`."""


@route("GET", CLUSTER + "/metadata-version", "getKraftMetadataVersion", needs=LOGIN)
async def get_version(request: web.Request, context: Context) -> MetadataVersionData:
    """Show the version of the cluster's metadata."""
    return _resource(request, context)


async def _consequences(proposed: ProposedRequest) -> AsyncIterator[Consequence]:
    if (await proposed.body(NewMetadataVersion)).version > proposed.node.image.cluster_metadata_version:
        yield protection_ends("You can't roll back to the previous release afterwards.")


@route(
    "PUT",
    CLUSTER + "/metadata-version",
    "updateKraftMetadataVersion",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.HARMLESS,
    consequences=_consequences,
    example={"version": LATEST_METADATA_VERSION},
)
async def put_version(request: web.Request, context: Context, body: NewMetadataVersion) -> MetadataVersionData:
    """Complete an upgrade: raise the version of the cluster's metadata.

    Nodes of older releases can't join the cluster from then on.
    """
    await context.admin(SetMetadataVersionRequest(version=body.version))
    return _resource(request, context)


def _resource(request: web.Request, context: Context) -> MetadataVersionData:
    image = context.node.image
    links = Links(request)
    return MetadataVersionData(
        metadata=links.metadata("/metadata-version"),
        cluster_id=links.cluster_id,
        version=image.cluster_metadata_version,
        latest_version=LATEST_METADATA_VERSION,
        older_broker_ids=sorted(
            broker.broker_id
            for broker in image.brokers.values()
            if broker.metadata_version_max < LATEST_METADATA_VERSION
        ),
    )
