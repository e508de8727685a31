"""The routes at a partition's `/batches`: read it as the objects of a backup, and write batches at their own offsets.

Any node forwards both requests to the leader. A repeated write does no harm, because each write names the end offset
that it expects.
"""

from functools import partial
from typing import Annotated, Final

import msgspec
from aiohttp import web
from msgspec import Meta

from api.http.access.needs import ALTER_TOPIC, READ_TOPIC, WRITE_TOPIC
from api.http.access.quotas import READS, WRITES
from api.http.forwarding.forwarder import GRACE_S, RelayedRequest, forwarder_of
from api.http.forwarding.leading import Target, WriteKind, at_leader
from api.http.protocol.answers import Answer
from api.http.protocol.bodies import read_body
from api.http.protocol.errors import OTHER_HISTORY, RETRIABLE, ApiError, StaleRouteError, bad_request
from api.http.protocol.in_flight import request_bytes
from api.http.protocol.media import RECORD_BATCH, STORE_FILE, content_type, media_type_error
from api.http.protocol.node_headers import TOPIC_ID
from api.http.protocol.query import Query
from api.http.protocol.replies import Reply, body_reply, json_reply
from api.http.reads.leader_reads import HIGH_WATERMARK, LAST_STABLE_OFFSET, LOG_START_OFFSET, take_turn
from api.http.routing.consequences import (
    NO_CONSEQUENCES,
)
from api.http.routing.context import Context, context_of
from api.http.routing.declaration import route
from api.http.routing.path_templates import PARTITION
from api.http.routing.paths import (
    ABOUT_LEADER,
    check_topic_id,
    find_partition,
    find_topic,
    is_forwarded,
    leader_headers,
)
from api.http.routing.route import SecondCopy
from broker.backups.copied_batches import OFFSET_MAX, WAIT_MS, append_batches, end_log_at
from broker.replication.leader_sync_wait import wait_for_leader_syncs
from broker.replication.replica import Replica
from metadata.image import Broker
from metadata.integers import MAX_INT32
from metadata.topic_names import check_not_internal
from wire.identifiers import uuid_to_text

WAIT_S: Final = WAIT_MS / 1000
"""How long a write waits for the replicas, and how long a read waits for the leader's answer."""
OBJECT_BYTES: Final = 8 << 20
"""The size limit of the object that one read returns.

It is half of what the format allows, because the node holds up to three copies of an object, and a backup asks for four
objects at once.
"""
LAST_BATCH_CRC: Final = "Last-Batch-Crc"
IS_CLEANED: Final = "Is-Cleaned"
IS_DAMAGED: Final = "Is-Damaged"
OPEN_PRODUCER_ID: Final = "Open-Producer-Id"
_ABOUT_OBJECT: Final = {
    LOG_START_OFFSET: "The first offset of the partition.",
    LAST_STABLE_OFFSET: "The end of what could be read.",
    HIGH_WATERMARK: "The end of what can be read once all open transactions have ended.",
    OPEN_PRODUCER_ID: "The producer of the oldest open transaction; -1 without one.",
    LAST_BATCH_CRC: "The CRC of the object's last batch; -1 without one.",
    IS_CLEANED: "`true` if compaction has removed a record from the object's offsets, else `false`.",
    IS_DAMAGED: "`true` if the object has no records because its offsets are damaged, else `false`.",
}
ABOUT_OBJECT: Final = {**ABOUT_LEADER, **_ABOUT_OBJECT}

OffsetField = Annotated[int, Meta(ge=0, le=OFFSET_MAX)]


class PartitionQuery(Query):
    topic_id: str | None = None
    """The id that the topic must have. The response is 404 if the topic was recreated with another id."""


class ObjectQuery(PartitionQuery, kw_only=True):
    offset: OffsetField = 0
    """The offset to read from, which is where the client's copy ends.

    If the log starts later, the object starts there.
    """
    last_crc: Annotated[int, Meta(ge=-1, le=2**32 - 1)] | None = None
    """The CRC of the last batch in the client's copy, whose leader epoch is `last_leader_epoch`.

    The response is 409 unless the log has that batch just before `offset`.
    """
    last_leader_epoch: Annotated[int, Meta(ge=-1, le=MAX_INT32)] = -1
    skip_damage: bool = False
    """Whether damaged batches at `offset` give an object without records, instead of an error."""


class CopyQuery(PartitionQuery, kw_only=True):
    expected_offset: OffsetField
    """The offset at which the partition must end now. If it ends elsewhere, nothing is written."""
    end_offset: OffsetField | None = None
    """Given instead of a body: extend the partition to this offset, by writing a marker that readers skip."""


class CopyReceipt(Answer):
    topic_name: str
    partition_id: int
    log_end_offset: int
    """The partition's end offset after the write. All in-sync replicas have the records below it."""


async def _find_target(request: web.Request, query: PartitionQuery) -> Target:
    context = context_of(request)
    topic = await find_topic(context, request)
    partition = find_partition(request, topic)
    check_not_internal(topic.name, "copy", topic.topic_id)
    check_topic_id(topic, query.topic_id)
    return Target(context, topic, partition, may_forward=not is_forwarded(request))


@route(
    "GET",
    PARTITION + "/batches",
    "readKraftObject",
    needs=READ_TOPIC,
    answers={200: {STORE_FILE: bytes}},
    answer_headers=ABOUT_OBJECT,
    errors={409: "the log does not continue the copy", 416: "retention has deleted the records meanwhile"},
    quota=READS,
)
async def get_batches(request: web.Request, query: ObjectQuery) -> web.Response:
    """Read the next object of a backup: up to 8 MiB of batches below the last stable offset."""
    target = await _find_target(request, query)
    context, topic, partition, _ = target

    async def locally(replica: Replica, leader: Broker) -> tuple[bytes, dict[str, str]]:
        data, headers = await _read_object(context, replica, query)
        return data, headers | leader_headers(context, leader)

    async def remotely(leader: Broker) -> tuple[bytes, dict[str, str]]:
        path = f"/topics/{topic.name}/partitions/{partition}/batches"
        asked = dict(request.query)
        answer = await forwarder_of(context).get(
            leader, path, query=asked, topic_id=topic.topic_id, accept=STORE_FILE, timeout_s=WAIT_S
        )
        headers = {name: answer.headers[name] for name in _ABOUT_OBJECT}
        return answer.body, headers | leader_headers(context, leader)

    data, headers = await at_leader(target, locally=locally, remotely=remotely, wait_s=WAIT_S)
    request_bytes().reserve_answer(len(data))
    return body_reply(data, content_type=STORE_FILE, headers=headers)


async def _read_object(context: Context, replica: Replica, query: ObjectQuery) -> tuple[bytes, dict[str, str]]:
    from broker.backups.next_object import LastBatch, read_next_object  # noqa: PLC0415 - see the package

    await wait_for_leader_syncs([replica], context.node.purgatory)
    # A replaced leader must not answer (S23). Its successor may have later records, so the backup would wrongly
    # conclude that it is complete, or that the log has another history.
    if replica.is_isolated or not await replica.is_confirmed():
        raise StaleRouteError(503, RETRIABLE, f"another broker may lead {replica.name} by now: retry")
    last = None if query.last_crc is None else LastBatch(query.last_leader_epoch, query.last_crc)
    max_bytes = min(OBJECT_BYTES, context.in_flight.fetch_bytes_max)
    held = request_bytes().separate()
    held.reserve_answer(2 * max_bytes)  # what is read, and the object made of it
    try:
        found = await read_next_object(
            replica,
            query.offset,
            last,
            max_bytes=max_bytes,
            make_room=partial(take_turn, context),
            skips_damage=query.skip_damage,
        )
    finally:
        held.release()
    if found is None:
        message = f"{replica.name} does not have the copy's last batch before offset {query.offset}: copy all of it"
        raise ApiError(409, OTHER_HISTORY, message)
    return bytes(found.archived.data), {
        LOG_START_OFFSET: str(found.log_start_offset),
        LAST_STABLE_OFFSET: str(found.last_stable_offset),
        HIGH_WATERMARK: str(found.high_watermark),
        OPEN_PRODUCER_ID: str(found.open_producer_id),
        LAST_BATCH_CRC: str(found.last_crc),
        IS_CLEANED: "true" if found.is_cleaned else "false",
        IS_DAMAGED: "true" if found.is_damaged else "false",
    }


@route(
    "POST",
    PARTITION + "/batches",
    "copyKraftBatches",
    needs=(*WRITE_TOPIC, *ALTER_TOPIC),
    second_copy=SecondCopy.FINDS_IT_DONE,
    consequences=NO_CONSEQUENCES,
    body={RECORD_BATCH: bytes},
    body_is_optional=True,
    example={"expected_offset": 0, "end_offset": 47},
    path_values={"topic": "restored-orders"},
    answer_headers=ABOUT_LEADER,
    errors={
        409: "the topic has no `mirror.source`",
        412: "the partition does not end at `expected_offset`",
        413: "there are too many batches",
    },
    quota=WRITES,
)
async def post_batches(request: web.Request, query: CopyQuery) -> Reply[CopyReceipt | msgspec.Raw]:
    """Write record batches at their own offsets, to a topic with `mirror.source`.

    The batches must have rising offsets, well-formed records and no producer id. The response comes when all in-sync
    replicas have them. After an unknown outcome, only the first batches may be written, and a retry then gets a 412
    with the offset at which to continue.
    """
    target = await _find_target(request, query)
    context, topic, partition, _ = target
    # Raise the limit to that of a Kafka request, so that any batch that the source has accepted fits.
    body = await read_body(request, context.settings, extra_bytes=context.node.config.socket_request_max_bytes)
    if body and (media_type := content_type(request)) != RECORD_BATCH:
        raise media_type_error(media_type, RECORD_BATCH)
    if bool(body) == (query.end_offset is not None):
        raise bad_request("send either record batches, or end_offset without a body")
    if query.end_offset is not None and query.end_offset < query.expected_offset:
        raise bad_request(f"end_offset is {query.end_offset}: it must not be below expected_offset")

    async def locally(replica: Replica, leader: Broker) -> tuple[CopyReceipt | msgspec.Raw, Broker]:
        if query.end_offset is None:
            end_offset = await append_batches(replica, body, expected_offset=query.expected_offset)
        else:
            end_offset = await end_log_at(
                replica,
                query.end_offset,
                expected_offset=query.expected_offset,
                producer_ids=context.node.producer_ids,
                now_ms=context.node.clock.wall_ms(),
            )
        return CopyReceipt(topic_name=topic.name, partition_id=partition, log_end_offset=end_offset), leader

    async def remotely(leader: Broker) -> tuple[CopyReceipt | msgspec.Raw, Broker]:
        headers = {"Content-Type": RECORD_BATCH, TOPIC_ID: uuid_to_text(topic.topic_id)}
        path = request.rel_url.raw_path_qs
        relayed = RelayedRequest("POST", path, headers, body, WAIT_S + GRACE_S, is_repeatable=False)
        return msgspec.Raw((await forwarder_of(context).relay(leader, relayed)).body), leader

    receipt, leader = await at_leader(target, locally=locally, remotely=remotely, wait_s=WAIT_S, write=WriteKind.PLAIN)
    return json_reply(receipt, headers=leader_headers(context, leader))
