"""The route `/metadata-version`, which reads and raises the cluster's metadata version.

The version says which kinds of metadata the cluster may use. It can rise once all nodes run a newer release.
"""

from aiohttp import web
from msgspec import Struct

from api.http.protocol.answers import Resource
from api.http.protocol.replies import json_reply
from api.http.routing.context import Context, context_of
from api.http.routing.declared_input import json_body_of
from api.http.routing.paths import check_cluster
from api.http.routing.resources import Links
from metadata.bounds import VersionField
from metadata.image import LATEST_METADATA_VERSION
from metadata.requests import SetMetadataVersionRequest


class NewMetadataVersion(Struct, forbid_unknown_fields=True):
    version: VersionField


class MetadataVersionData(Resource, tag="KraftMetadataVersion"):
    version: int
    latest_version: int
    """The highest metadata version that the answering node supports."""
    older_broker_ids: list[int]
    """The brokers whose release does not support `latest_version`."""


async def get_version(request: web.Request) -> web.Response:
    context = context_of(request)
    check_cluster(context, request)
    return _answer(request, context)


async def put_version(request: web.Request) -> web.Response:
    context = context_of(request)
    check_cluster(context, request)
    wanted = await json_body_of(request, NewMetadataVersion)
    await context.admin(SetMetadataVersionRequest(version=wanted.version))
    return _answer(request, context)


def _answer(request: web.Request, context: Context) -> web.Response:
    image, links = context.node.image, Links(request)
    return json_reply(
        MetadataVersionData(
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
    )
