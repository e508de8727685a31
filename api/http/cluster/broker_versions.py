"""The route that lists the release that each broker runs.

Each broker knows only its own, so this node asks the rest.
"""

from typing import Final

import msgspec
from aiohttp import web
from msgspec import Struct

from api.http.access.needs import DESCRIBE_CLUSTER
from api.http.forwarding.other_brokers import ask_others
from api.http.forwarding.unanswered import broker_names
from api.http.protocol.answers import Answer, PartialListing
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import CLUSTER
from api.http.routing.resources import Links
from kraft_log.core.release import VERSION

PATH: Final = "/brokers/-/versions"


class BrokerVersion(Answer):
    broker_id: int
    version: str | None
    """The release of Kraft that the broker runs. Null if the broker did not respond."""
    metadata_version_max: int
    """The highest metadata version that the broker supported when it last started."""


class BrokerVersionList(PartialListing, tag="KraftBrokerVersionList"):
    data: list[BrokerVersion]


class _Answered(Struct):
    data: list[BrokerVersion]


_decoder: Final = msgspec.json.Decoder(_Answered)


@route("GET", CLUSTER + PATH, "listKraftBrokerVersions", needs=DESCRIBE_CLUSTER)
async def list_versions(request: web.Request, context: Context) -> BrokerVersionList:
    """Show which release each broker runs."""
    answers, silent_ids = await ask_others(request, PATH, _decoder)
    versions = {broker.broker_id: broker.version for answer in answers for broker in answer.data if broker.version}
    versions[context.node.broker_id] = VERSION
    data = [
        BrokerVersion(broker_id=key, version=versions.get(key), metadata_version_max=broker.metadata_version_max)
        for key, broker in sorted(context.node.image.brokers.items())
    ]
    return Links(request).list_of(BrokerVersionList, PATH, data, unanswered=broker_names(silent_ids))
