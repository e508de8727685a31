"""The routes for how many records, bytes and requests per second each broker has handled, up to an hour back.

Each broker knows only its own rates, so this node asks the others.
"""

from typing import Annotated, Final

import msgspec
from aiohttp import web
from msgspec import UNSET, Meta, Struct, UnsetType

from api.http.access.needs import DESCRIBE_CLUSTER
from api.http.forwarding.other_brokers import ask, check_receiver, ids_without_answer, read_each
from api.http.forwarding.unanswered import broker_names
from api.http.protocol.answers import Answer, PartialListing, Resource
from api.http.protocol.query import Query
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import BROKER, CLUSTER
from api.http.routing.resources import Links
from broker.traffic_history import Span
from metadata.image import Broker

HOUR_S: Final = 3_600
SHORTEST_MS: Final = 1_000
"""The shortest time over which a rate is computed, so that a node that has just started does not report huge rates."""


class RatesQuery(Query):
    seconds: Annotated[int, Meta(ge=1, le=HOUR_S)] = 60
    """How many seconds of history to return. A broker remembers at most 3600."""


class BrokerRates(Answer):
    """A broker's average rates over an interval of a few seconds."""

    timestamp: int
    """When the interval ended, in milliseconds since 1970."""
    records_in_per_s: float
    """Records per second written to the partitions that the broker leads."""
    bytes_in_per_s: float
    bytes_out_per_s: float
    """Bytes per second that clients have read. What followers copy does not count."""
    requests_per_s: float
    """Requests per second from clients, over Kafka's protocol and HTTP together."""
    internal_records_in_per_s: float | UnsetType = UNSET
    """The part of `records_in_per_s` that goes to internal topics."""
    internal_bytes_in_per_s: float | UnsetType = UNSET


class BrokerRatesData(Resource, tag="KraftBrokerRates"):
    broker_id: int
    samples: list[BrokerRates] | None
    """The broker's rates for each 5 s, the oldest first. Null if the broker did not answer."""
    busy_percent: float | None
    """How full the broker's core was in the last seconds, from 0 to 100. Null if the broker did not say."""
    memory_used_bytes: int | None
    """The broker's memory that the kernel can't reclaim. Null if the broker did not say, or does not run on Linux."""
    memory_limit_bytes: int | None
    """The memory that the broker has (`node.memory.bytes`). Null if the broker did not say."""


class BrokerRatesDataList(PartialListing, tag="KraftBrokerRatesList"):
    data: list[BrokerRatesData]


class _Answered(Struct):
    samples: list[BrokerRates]
    busy_percent: float | None = None
    memory_used_bytes: int | None = None
    memory_limit_bytes: int | None = None


_decoder: Final = msgspec.json.Decoder(_Answered)


@route("GET", CLUSTER + "/brokers/-/rates", "listKraftBrokerRates", needs=DESCRIBE_CLUSTER)
async def list_rates(request: web.Request, context: Context, query: RatesQuery) -> BrokerRatesDataList:
    """Show how busy all brokers are and were, for up to an hour."""
    # A broker that is down delays the response only briefly, and has no samples.
    links = Links(request)
    found = await read_each(context, lambda broker: _rates_of(context, broker, query.seconds))
    data = [_resource(links, broker, rates) for broker, rates in found]
    unanswered = broker_names(ids_without_answer(found))
    return links.list_of(BrokerRatesDataList, "/brokers/-/rates", data, unanswered=unanswered)


@route("GET", BROKER + "/rates", "getKraftBrokerRates", needs=DESCRIBE_CLUSTER)
async def get_rates(request: web.Request, context: Context, broker: Broker, query: RatesQuery) -> BrokerRatesData:
    """Show how busy a broker is and was, for up to an hour."""
    check_receiver(request, broker)
    return _resource(Links(request), broker, await _rates_of(context, broker, query.seconds))


def per_second(count: int, duration_ms: float) -> float:
    return round(count * 1000 / max(duration_ms, SHORTEST_MS), 1)


def _resource(links: Links, broker: Broker, rates: _Answered | None) -> BrokerRatesData:
    return BrokerRatesData(
        metadata=links.metadata(f"/brokers/{broker.broker_id}/rates"),
        cluster_id=links.cluster_id,
        broker_id=broker.broker_id,
        samples=None if rates is None else rates.samples,
        busy_percent=None if rates is None else rates.busy_percent,
        memory_used_bytes=None if rates is None else rates.memory_used_bytes,
        memory_limit_bytes=None if rates is None else rates.memory_limit_bytes,
    )


async def _rates_of(context: Context, broker: Broker, seconds: int) -> _Answered:
    if broker.broker_id == context.node.broker_id:
        samples = [_rates(span) for span in context.node.traffic.recent_spans(seconds)]
        busy_percent = round(100 * context.node.load.busy_share(), 1)
        memory = context.node.memory
        return _Answered(samples, busy_percent, memory.used_bytes(), memory.limit_bytes)
    path = f"/brokers/{broker.broker_id}/rates"
    return await ask(context, broker, path, _decoder, {"seconds": str(seconds)})


def _rates(span: Span) -> BrokerRates:
    return BrokerRates(
        timestamp=span.ended_ms,
        records_in_per_s=per_second(span.records_in, span.duration_ms),
        bytes_in_per_s=per_second(span.bytes_in, span.duration_ms),
        bytes_out_per_s=per_second(span.bytes_out, span.duration_ms),
        requests_per_s=per_second(span.requests, span.duration_ms),
        internal_records_in_per_s=per_second(span.internal_records_in, span.duration_ms),
        internal_bytes_in_per_s=per_second(span.internal_bytes_in, span.duration_ms),
    )
