"""`POST C/producers`: gives an idempotent producer its id and epoch (KIP-98, KIP-360).

A producer that has an id can raise its epoch. Its sequences then start at 0 again, and records with an older epoch are
refused in every partition to which the new epoch has written.
"""

from typing import Annotated

from aiohttp import web
from msgspec import Meta, Struct

from api.http.protocol.answers import Answer
from api.http.protocol.bodies import read_body
from api.http.protocol.errors import bad_request
from api.http.protocol.replies import json_reply
from api.http.routing.context import context_of
from api.http.routing.declared_input import parse_json_body
from api.http.routing.paths import check_cluster
from api.http.writes.idempotence import MAX_EPOCH
from metadata.integers import MAX_INT64


class KnownProducer(Struct, forbid_unknown_fields=True):
    """The existing producer whose epoch is to be raised. Give both fields, or neither to get a new producer id."""

    producer_id: Annotated[int, Meta(ge=0, le=MAX_INT64)] | None = None
    producer_epoch: Annotated[int, Meta(ge=0, le=MAX_EPOCH)] | None = None


class ProducerData(Answer, tag_field="kind", tag="KraftProducer"):
    cluster_id: str
    producer_id: int
    producer_epoch: int


async def post_producers(request: web.Request) -> web.Response:
    context = context_of(request)
    check_cluster(context, request)
    known = await parse_json_body(request, KnownProducer, await read_body(request, context.settings) or b"{}")
    if (known.producer_id is None) != (known.producer_epoch is None):
        raise bad_request("producer_id and producer_epoch belong together: give both to raise the epoch, or neither")
    producer_ids, timeout_s = context.node.producer_ids, context.settings.admin_timeout_s
    if known.producer_id is None or known.producer_epoch is None:
        producer = await producer_ids.allocate(timeout_s=timeout_s)
    else:
        producer = await producer_ids.renew(known.producer_id, known.producer_epoch, timeout_s=timeout_s)
    created = ProducerData(
        cluster_id=context.node.cluster_id, producer_id=producer.producer_id, producer_epoch=producer.epoch
    )
    return json_reply(created)
