"""How many records, bytes and requests per second each broker had, in the last minute or hour.

Each broker knows its own: this node asks the others.
"""

from typing import Annotated, Final

import msgspec
from aiohttp import web
from msgspec import Meta, Struct

from api.http.cluster.brokers import find_broker
from api.http.protocol.answers import Answer, Listing, Resource
from api.http.protocol.query import Query
from api.http.protocol.replies import json_reply
from api.http.routing.context import Context, context_of
from api.http.routing.declared_input import query_of
from api.http.routing.other_brokers import ask, check_receiver, read_each
from api.http.routing.paths import check_cluster
from api.http.routing.resources import Links
from broker.traffic_history import Span
from metadata.image import Broker

HOUR_S: Final = 3_600
SHORTEST_MS: Final = 1_000
"""Rates are computed over at least this time, or a node that has just started would report exaggerated ones."""


class RatesQuery(Query):
    seconds: Annotated[int, Meta(ge=1, le=HOUR_S)] = 60
    """How far to go back; 3600 is all that a broker remembers."""


class BrokerRates(Answer):
    """The averages of some seconds."""

    timestamp: int
    """When they ended, in milliseconds since 1970."""
    records_in_per_s: float
    """Records written to partitions that the broker leads."""
    bytes_in_per_s: float
    bytes_out_per_s: float
    """Read by clients; what followers copy does not count."""
    requests_per_s: float
    """Of clients, over Kafka's protocol and HTTP."""


class BrokerRatesData(Resource, tag="KraftBrokerRates"):
    broker_id: int
    samples: list[BrokerRates] | None
    """The oldest first, one for each 5 s; null if the broker did not answer."""


class BrokerRatesDataList(Listing, tag="KraftBrokerRatesList"):
    data: list[BrokerRatesData]


class _Answered(Struct):
    samples: list[BrokerRates]


_decoder: Final = msgspec.json.Decoder(_Answered)


async def list_rates(request: web.Request) -> web.Response:
    """Answer for all brokers; one that is down does not delay the others for long."""
    context = context_of(request)
    check_cluster(context, request)
    seconds, links = query_of(request, RatesQuery).seconds, Links(request)
    found = await read_each(context, lambda broker: _samples(context, broker, seconds))
    data = [_resource(links, broker, samples) for broker, samples in found]
    return json_reply(links.list_of(BrokerRatesDataList, "/brokers/-/rates", data))


async def get_rates(request: web.Request) -> web.Response:
    context, broker = context_of(request), find_broker(request)
    seconds = query_of(request, RatesQuery).seconds
    check_receiver(request, broker)
    return json_reply(_resource(Links(request), broker, await _samples(context, broker, seconds)))


def per_second(count: int, duration_ms: float) -> float:
    return round(count * 1000 / max(duration_ms, SHORTEST_MS), 1)


def _resource(links: Links, broker: Broker, samples: list[BrokerRates] | None) -> BrokerRatesData:
    return BrokerRatesData(
        metadata=links.metadata(f"/brokers/{broker.broker_id}/rates"),
        cluster_id=links.cluster_id,
        broker_id=broker.broker_id,
        samples=samples,
    )


async def _samples(context: Context, broker: Broker, seconds: int) -> list[BrokerRates]:
    if broker.broker_id == context.node.broker_id:
        return [_rates(span) for span in context.node.traffic.recent_spans(seconds)]
    path = f"/brokers/{broker.broker_id}/rates"
    return (await ask(context, broker, path, _decoder, {"seconds": str(seconds)})).samples


def _rates(span: Span) -> BrokerRates:
    return BrokerRates(
        timestamp=span.ended_ms,
        records_in_per_s=per_second(span.records_in, span.duration_ms),
        bytes_in_per_s=per_second(span.bytes_in, span.duration_ms),
        bytes_out_per_s=per_second(span.bytes_out, span.duration_ms),
        requests_per_s=per_second(span.requests, span.duration_ms),
    )
