"""The route for what each replica of a broker has served to the consumers in its own rack (KIP-392).

Only that broker knows these figures, so another node asks it. `kraft partition balance` computes rates from them.
"""

from typing import Final

import msgspec
from aiohttp import web
from msgspec import Struct

from api.http.access.needs import SEE_TOPICS
from api.http.access.rights import client_rights
from api.http.forwarding.other_brokers import ask, check_receiver
from api.http.protocol.answers import Answer, Listing
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import BROKER
from api.http.routing.resources import Links
from metadata.access.acls import ResourceType
from metadata.image import Broker

ASK_TIMEOUT_S: Final = 5.0


class RackRead(Answer):
    topic_name: str
    partition_id: int
    bytes_out: int
    """Counts the bytes that the replica has served to its rack, as leader or follower. Two values give a rate."""


class RackReadList(Listing, tag="KraftRackReadList"):
    data: list[RackRead]
    """The replicas that have served such consumers since the broker started."""


class _Answered(Struct):
    data: list[RackRead]


_decoder: Final = msgspec.json.Decoder(_Answered)


@route("GET", BROKER + "/rack-reads", "listKraftRackReads", needs=SEE_TOPICS, answers={200: RackReadList})
async def list_rack_reads(request: web.Request, context: Context, broker: Broker) -> web.StreamResponse:
    """Show how much each replica of a broker has served to the consumers in its own rack."""
    check_receiver(request, broker)
    path = f"/brokers/{broker.broker_id}/rack-reads"
    rights = client_rights()
    if broker.broker_id == context.node.broker_id:
        replicas = [replica for replica in context.node.replicas() if replica.rack_bytes_out]
        reads = [
            RackRead(topic_name=replica.topic, partition_id=replica.partition, bytes_out=replica.rack_bytes_out)
            for replica in replicas
        ]
    else:
        reads = (await ask(context, broker, path, _decoder, timeout_s=ASK_TIMEOUT_S)).data
    visible = (read for read in reads if rights.may_see(ResourceType.TOPIC, read.topic_name))
    return await Links(request).reply(RackReadList, path, visible)
