"""`GET .../time-span`: finds the next offsets of a partition that have records of a range of time."""

from typing import Annotated, Final

from aiohttp import web
from msgspec import Meta

from api.http.access.needs import READ_TOPIC
from api.http.access.quotas import READS, ClientQuota
from api.http.access.rights import client_rights
from api.http.forwarding.leading import Target, at_leader
from api.http.protocol.answers import Answer
from api.http.protocol.errors import bad_request
from api.http.protocol.fields import TimestampField
from api.http.protocol.query import Query
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import PARTITION
from broker.fetches.time_spans import SCAN_S, FindTimeSpan, TimeRange, TimeSpan, find_time_span
from broker.replication.replica import STORE_WAIT_MS
from metadata.image import Broker, Topic
from metadata.integers import MAX_INT64

CALL_S: Final = SCAN_S + STORE_WAIT_MS / 1000 + 2


class TimeSpanQuery(Query, kw_only=True):
    offset: Annotated[int, Meta(ge=0, le=MAX_INT64)]
    """The offset from which to search."""
    timestamp: TimestampField = 0
    """The first time of the range, in ms since the epoch."""
    until: TimestampField
    """The time before which the range ends, in ms since the epoch."""


class TimeSpanData(Answer):
    """The next offsets to read. They can have records of other times too, and a long search may end with none."""

    start_offset: int
    """The first offset to read. The offsets from the asked one up to here have no record of the range."""
    end_offset: int | None
    """The offset at which to stop reading, and to ask again. Null if `start_offset` is the partition's end."""


@route(
    "GET",
    PARTITION + "/time-span",
    "findKraftPartitionTimeSpan",
    needs=READ_TOPIC,
    quota=READS,
    example={"offset": 0, "until": 1_700_000_000_000},
)
async def get_time_span(
    request: web.Request, context: Context, topic: Topic, partition: int, query: TimeSpanQuery
) -> TimeSpanData:
    """Find the next offsets that have records of a range of time, also if the records' times are out of order."""
    span = await next_span(context, topic, partition, query.offset, time_range(query.timestamp, query.until))
    ClientQuota(context.node.quota_usage, client_rights().identity, request).charge_read(span.scanned_bytes)
    return TimeSpanData(start_offset=span.start_offset, end_offset=span.end_offset)


def time_range(timestamp_ms: int | None, until_ms: int) -> TimeRange:
    """Return the range of a request's `timestamp` and `until`. Raises ApiError (400) if it ends before it begins."""
    since_ms = timestamp_ms or 0
    if until_ms < since_ms:
        raise bad_request(f"until={until_ms} is before timestamp={since_ms}: both are in ms since the epoch")
    return TimeRange(since_ms, until_ms)


async def next_span(context: Context, topic: Topic, partition: int, offset: int, wanted: TimeRange) -> TimeSpan:
    """Ask the partition's leader for the first span from `offset` on. Raises ApiError."""
    node = context.node
    call = FindTimeSpan(topic.topic_id, partition, offset, wanted)

    async def remotely(leader: Broker) -> TimeSpan:
        return await node.calls.records.call(leader, call, timeout_s=CALL_S)

    target = Target(context, topic, partition, may_forward=True)
    wait_s = context.settings.fetch_timeout_s
    return await at_leader(target, locally=lambda *_: find_time_span(node, call), remotely=remotely, wait_s=wait_s)
