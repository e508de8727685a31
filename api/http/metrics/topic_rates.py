"""The routes for each topic's records and bytes per second: now, and for the busiest topics over the last hour.

A topic's rates are the sums over the brokers that serve its partitions, so this node asks all other brokers.
"""

from collections.abc import Iterable
from heapq import nlargest
from typing import Annotated, Final

import msgspec
from aiohttp import web
from msgspec import Meta, Struct

from api.http.access.needs import DESCRIBE_TOPIC, SEE_TOPICS
from api.http.access.rights import client_rights
from api.http.forwarding.other_brokers import ask_others
from api.http.forwarding.unanswered import broker_names
from api.http.metrics.broker_rates import per_second
from api.http.protocol.answers import Answer, PartialListing, Resource
from api.http.protocol.query import Query
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import CLUSTER, TOPIC
from api.http.routing.resources import Links
from broker.traffic_history import TopicsSpan, TopicTraffic
from metadata.access.acls import ResourceType
from metadata.image import Topic

TOPICS_DEFAULT: Final = 100
TOPICS_MAX: Final = 10_000
MINUTE_MS: Final = 60_000


class BusiestTopicsQuery(Query):
    limit: Annotated[int, Meta(ge=1, le=TOPICS_MAX)] = TOPICS_DEFAULT


class TopicRates(Answer):
    """A topic's average rates over about the last half minute."""

    topic_name: str
    records_in_per_s: float
    bytes_in_per_s: float
    bytes_out_per_s: float
    """Bytes per second that clients have read. What followers copy does not count."""


class TopicRatesList(PartialListing, tag="KraftTopicRatesList"):
    data: list[TopicRates]
    """The rates of the topics, the busiest by bytes first. Topics without traffic are left out.

    The rates lack the traffic of the brokers in `unanswered`.
    """


class TopicMinute(Answer):
    """A topic's average rates over one minute. They are null if the topic was not among a broker's 100 busiest."""

    timestamp: int
    """When the minute ended, in milliseconds since 1970."""
    records_in_per_s: float | None
    bytes_in_per_s: float | None
    bytes_out_per_s: float | None


class TopicRatesData(Resource, tag="KraftTopicRates"):
    topic_name: str
    samples: list[TopicMinute]
    """The topic's rates for each minute of the last hour, the oldest first."""
    unanswered: list[str]
    """The brokers that have not responded, such as `broker 3`. The rates lack their traffic."""


class _Minutes(Struct):
    samples: list[TopicMinute]


class _Topics(Struct):
    data: list[TopicRates]


_minutes_decoder: Final = msgspec.json.Decoder(_Minutes)
_topics_decoder: Final = msgspec.json.Decoder(_Topics)


@route("GET", CLUSTER + "/topics/-/rates", "listKraftTopicRates", needs=SEE_TOPICS)
async def list_rates(request: web.Request, context: Context, query: BusiestTopicsQuery) -> TopicRatesList:
    """List the topics that are being written or read, the busiest first."""
    limit = query.limit
    rights = client_rights()
    recent = await context.node.traffic.recent_topics()
    sums = {
        name: _topic(name, traffic, recent.duration_ms)
        for name, traffic in recent.topics.items()
        if rights.may_see(ResourceType.TOPIC, name)
    }
    answers, silent_ids = await ask_others(request, "/topics/-/rates", _topics_decoder, {"limit": str(TOPICS_MAX)})
    for answer in answers:
        for rates in answer.data:
            known = sums.get(rates.topic_name)
            sums[rates.topic_name] = rates if known is None else _sum(known, rates)
    busiest = nlargest(
        limit, sums.values(), key=lambda rates: (rates.bytes_in_per_s + rates.bytes_out_per_s, rates.topic_name)
    )
    return Links(request).list_of(TopicRatesList, "/topics/-/rates", busiest, unanswered=broker_names(silent_ids))


@route("GET", TOPIC + "/rates", "getKraftTopicRates", needs=DESCRIBE_TOPIC)
async def get_rates(request: web.Request, context: Context, topic: Topic) -> TopicRatesData:
    """Show how busy a topic was in each minute of the last hour."""
    path = f"/topics/{topic.name}/rates"
    links = Links(request)
    found = [[_minute(minute, topic.name) for minute in context.node.traffic.minutes]]
    answers, silent_ids = await ask_others(request, path, _minutes_decoder)
    found += [answer.samples for answer in answers]
    return TopicRatesData(
        metadata=links.metadata(path),
        cluster_id=links.cluster_id,
        topic_name=topic.name,
        samples=_sums_by_minute(sample for samples in found for sample in samples),
        unanswered=broker_names(silent_ids),
    )


def _topic(name: str, traffic: TopicTraffic, duration_ms: float) -> TopicRates:
    return TopicRates(
        topic_name=name,
        records_in_per_s=per_second(traffic.records_in, duration_ms),
        bytes_in_per_s=per_second(traffic.bytes_in, duration_ms),
        bytes_out_per_s=per_second(traffic.bytes_out, duration_ms),
    )


def _sum(rates: TopicRates, other: TopicRates) -> TopicRates:
    return TopicRates(
        topic_name=rates.topic_name,
        records_in_per_s=round(rates.records_in_per_s + other.records_in_per_s, 1),
        bytes_in_per_s=round(rates.bytes_in_per_s + other.bytes_in_per_s, 1),
        bytes_out_per_s=round(rates.bytes_out_per_s + other.bytes_out_per_s, 1),
    )


def _minute(minute: TopicsSpan, topic: str) -> TopicMinute:
    """Return a topic's rates at this broker in one minute. The end time is rounded, so that all brokers agree on it."""
    ended_ms = round(minute.ended_ms / MINUTE_MS) * MINUTE_MS
    traffic = minute.traffic(topic)
    if traffic is None:
        return TopicMinute(timestamp=ended_ms, records_in_per_s=None, bytes_in_per_s=None, bytes_out_per_s=None)
    rates = _topic(topic, traffic, minute.duration_ms)
    return TopicMinute(
        timestamp=ended_ms,
        records_in_per_s=rates.records_in_per_s,
        bytes_in_per_s=rates.bytes_in_per_s,
        bytes_out_per_s=rates.bytes_out_per_s,
    )


def _sums_by_minute(samples: Iterable[TopicMinute]) -> list[TopicMinute]:
    sums: dict[int, TopicMinute] = {}
    for sample in samples:
        known = sums.get(sample.timestamp)
        sums[sample.timestamp] = sample if known is None else _minute_sum(known, sample)
    return [sums[timestamp] for timestamp in sorted(sums)]


def _minute_sum(sample: TopicMinute, other: TopicMinute) -> TopicMinute:
    return TopicMinute(
        timestamp=sample.timestamp,
        records_in_per_s=_sum_if_known(sample.records_in_per_s, other.records_in_per_s),
        bytes_in_per_s=_sum_if_known(sample.bytes_in_per_s, other.bytes_in_per_s),
        bytes_out_per_s=_sum_if_known(sample.bytes_out_per_s, other.bytes_out_per_s),
    )


def _sum_if_known(rate: float | None, other: float | None) -> float | None:
    return None if rate is None or other is None else round(rate + other, 1)
