"""The routes that list transactions which do not end by themselves, and abort an orphan.

An orphan is a transaction that is open in a partition although no coordinator knows it.
"""

from typing import Final

from aiohttp import web
from msgspec import Struct

from api.http.access.rights import client_rights
from api.http.protocol.answers import Answer, Listing
from api.http.protocol.errors import RETRIABLE, ApiError
from api.http.protocol.replies import json_reply
from api.http.routing.context import context_of
from api.http.routing.declared_input import json_body_of
from api.http.routing.paths import check_cluster, find_partition, find_topic
from api.http.routing.resources import Links
from api.http.transactions.transactional_ids import transaction_errors
from broker.access.changes import audited
from broker.health.trouble_reasons import hanging_advice
from broker.transactions.hanging import Hanging
from broker.transactions.orphans import ABORT_WAIT_S, AbortOrphan
from metadata.access.acls import Operation, ResourceType
from metadata.bounds import ProducerIdField

PATH: Final = "/hanging-transactions"


class HangingTransactionData(Answer):
    cause: str
    """Why the transaction hangs.

    `orphaned`: it is open in the partition, but no coordinator has it. `no_coordinator`: it is open in the partition,
    and a coordinator can't be asked. `overdue`: it was not aborted after its timeout. `unfinished`: it is decided, but
    not complete.
    """
    advice: str
    topic_name: str
    """The topic in which the transaction is open. For `overdue` and `unfinished`, the coordinator's internal topic."""
    partition_id: int
    producer_id: int
    first_offset: int | None
    """The transaction's first offset, where readers of committed records wait. Null for `overdue` and `unfinished`."""
    transactional_id: str | None
    """The producer's transactional id. Null if it is unknown, or if the client may not describe it."""


class HangingTransactionDataList(Listing, tag="KraftHangingTransactionList"):
    data: list[HangingTransactionData]
    total_count: int = 0
    """How many hanging transactions were found. `data` has only the first 100 of each broker."""
    unanswered: list[str] = []  # noqa: RUF012 - msgspec copies it
    """Which brokers could not be asked, and why."""


class OrphanToAbort(Struct, forbid_unknown_fields=True):
    producer_id: ProducerIdField


class AbortedOrphanData(Answer):
    topic_name: str
    partition_id: int
    producer_id: int
    first_offset: int


async def list_hanging(request: web.Request) -> web.Response:
    context = context_of(request)
    check_cluster(context, request)
    found, unanswered = await context.node.hanging_watch.list_all()
    page = Links(request).list_of(HangingTransactionDataList, PATH, [_resource(one) for one in found.first])
    page.total_count, page.unanswered = found.total_count, unanswered
    return json_reply(page)


async def abort_orphan(request: web.Request) -> web.Response:
    """Have the partition's leader abort the open transaction of the producer that the body names."""
    context = context_of(request)
    producer_id = (await json_body_of(request, OrphanToAbort)).producer_id
    topic = await find_topic(context, request)
    partition = find_partition(request, topic)
    name = f"{topic.name}-{partition}"
    leader = context.node.image.leader_of(topic, partition)
    if leader is None:
        raise ApiError(503, RETRIABLE, f"{name} has no leader, nothing was aborted: see `kraft status`")
    call = AbortOrphan(topic.topic_id, partition, producer_id)
    with transaction_errors(), audited({"change": "abort transaction", "partition": name, "producer_id": producer_id}):
        offset = await context.node.calls.call(leader.broker_id, call, timeout_s=ABORT_WAIT_S)
    return json_reply(
        AbortedOrphanData(topic_name=topic.name, partition_id=partition, producer_id=producer_id, first_offset=offset)
    )


def _resource(one: Hanging) -> HangingTransactionData:
    name = one.transactional_id
    is_shown = name is not None and client_rights().may(Operation.DESCRIBE, ResourceType.TRANSACTIONAL_ID, name)
    return HangingTransactionData(
        cause=one.cause,
        advice=hanging_advice(one.cause, f"{one.topic}-{one.partition}", one.producer_id),
        topic_name=one.topic,
        partition_id=one.partition,
        producer_id=one.producer_id,
        first_offset=one.first_offset,
        transactional_id=name if is_shown else None,
    )
