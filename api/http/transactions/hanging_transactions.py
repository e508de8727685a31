"""The routes that list transactions which do not end by themselves, and abort an orphan.

An orphan is a transaction that is open in a partition although no coordinator knows it.
"""

from typing import Final

from aiohttp import web
from msgspec import Struct

from api.http.access.needs import ALTER_CLUSTER, DESCRIBE_CLUSTER
from api.http.access.rights import client_rights
from api.http.protocol.answers import Answer, Listing
from api.http.protocol.errors import RETRIABLE, ApiError
from api.http.routing.consequences import (
    always,
)
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.overload import limit_fan_out
from api.http.routing.path_templates import CLUSTER, PARTITION
from api.http.routing.resources import Links
from api.http.routing.route import SecondCopy
from api.http.transactions.transactional_ids import ABORTED_RECORDS, transaction_errors
from broker.access.changes import audited
from broker.health.trouble_reasons import hanging_advice
from broker.transactions.hanging import Hanging
from broker.transactions.orphans import ABORT_WAIT_S, AbortOrphan
from metadata.access.acls import Operation, ResourceType
from metadata.bounds import ProducerIdField
from metadata.image import Topic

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


@route(
    "GET",
    CLUSTER + "/hanging-transactions",
    "listKraftHangingTransactions",
    wrapper=limit_fan_out,
    needs=DESCRIBE_CLUSTER,
)
async def list_hanging(request: web.Request, context: Context) -> HangingTransactionDataList:
    """List the hanging transactions, with advice for each.

    Brokers check every 5 s, and report a transaction that has been hanging for 30 s.
    """
    found, unanswered = await context.node.coordinators.hanging_watch.list_all()
    page = Links(request).list_of(HangingTransactionDataList, PATH, [_resource(hanging) for hanging in found.first])
    page.total_count = found.total_count
    page.unanswered = unanswered
    return page


@route(
    "POST",
    PARTITION + "/hanging-transactions:abort",
    "abortKraftHangingTransaction",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.FINDS_IT_DONE,
    consequences=always(ABORTED_RECORDS),
    example={"producer_id": 7},
    errors={409: "A coordinator has the transaction, or its producer still writes."},
)
async def abort_orphan(context: Context, body: OrphanToAbort, topic: Topic, partition: int) -> AbortedOrphanData:
    """Abort a transaction in one partition, if no coordinator knows the transaction.

    Responds with 503 while any coordinator is unreachable, because it may have committed the transaction.
    """
    producer_id = body.producer_id
    name = f"{topic.name}-{partition}"
    leader = context.node.image.leader_of(topic, partition)
    if leader is None:
        raise ApiError(503, RETRIABLE, f"{name} has no leader, nothing was aborted: see `kraft status`")
    call = AbortOrphan(topic.topic_id, partition, producer_id)
    with transaction_errors(), audited({"change": "abort transaction", "partition": name, "producer_id": producer_id}):
        offset = await context.node.calls.call(leader.broker_id, call, timeout_s=ABORT_WAIT_S)
    return AbortedOrphanData(
        topic_name=topic.name, partition_id=partition, producer_id=producer_id, first_offset=offset
    )


def _resource(hanging: Hanging) -> HangingTransactionData:
    name = hanging.transactional_id
    is_shown = name is not None and client_rights().may(Operation.DESCRIBE, ResourceType.TRANSACTIONAL_ID, name)
    return HangingTransactionData(
        cause=hanging.cause,
        advice=hanging_advice(hanging.cause, f"{hanging.topic}-{hanging.partition}", hanging.producer_id),
        topic_name=hanging.topic,
        partition_id=hanging.partition,
        producer_id=hanging.producer_id,
        first_offset=hanging.first_offset,
        transactional_id=name if is_shown else None,
    )
