"""`POST C/producers`: gives an idempotent producer its id and epoch (KIP-98, KIP-360).

A producer that has an id can raise its epoch. Its sequences then start at 0 again, and records with an older epoch are
refused in every partition to which the new epoch has written.
"""

from typing import Annotated

from msgspec import Meta, Struct

from api.http.access.needs import WRITE_ANY_TOPIC
from api.http.protocol.answers import Answer
from api.http.protocol.errors import bad_request
from api.http.routing.consequences import (
    NO_CONSEQUENCES,
)
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import CLUSTER
from api.http.routing.route import SecondCopy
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


@route(
    "POST",
    CLUSTER + "/producers",
    "createProducer",
    needs=WRITE_ANY_TOPIC,
    second_copy=SecondCopy.HARMLESS,
    consequences=NO_CONSEQUENCES,
    body_is_optional=True,
    example={},
)
async def post_producers(context: Context, body: KnownProducer) -> ProducerData:
    """Get the id and epoch of an idempotent producer, or raise its epoch.

    Sequences start at 0 with each epoch, and records of older epochs are refused.
    """
    if (body.producer_id is None) != (body.producer_epoch is None):
        raise bad_request("producer_id and producer_epoch belong together: give both to raise the epoch, or neither")
    producer_ids = context.node.producer_ids
    timeout_s = context.settings.admin_timeout_s
    if body.producer_id is None or body.producer_epoch is None:
        producer = await producer_ids.allocate(timeout_s=timeout_s)
    else:
        producer = await producer_ids.renew(body.producer_id, body.producer_epoch, timeout_s=timeout_s)
    return ProducerData(
        cluster_id=context.node.cluster_id, producer_id=producer.producer_id, producer_epoch=producer.epoch
    )
