"""Metrics of Kafka connections and of Kafka requests by API, with Kafka's names, and counts of HTTP requests."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from api.http.metrics.exposition import Family, labels_of
from broker.metrics import FOLLOWERS, RequestTimes
from wire.errors import ErrorCode
from wire.messages import API, ApiKey

if TYPE_CHECKING:
    from collections.abc import Mapping

    from broker.node import Node
    from broker.refusals.lines import LineRefusals
    from broker.steps import Pace

QUANTILES: Final = (0.5, 0.95, 0.99, 0.999)


async def request_families(node: Node, pace: Pace) -> list[Family]:
    calls = Family("kafka_network_requestmetrics_requests_total")
    times = Family("kafka_network_requestmetrics_totaltimems")
    for name, counts in _by_name(node.counts.requests).items():
        calls.add(counts.count, labels_of(request=name))
        for quantile, took_s in zip(QUANTILES, counts.quantiles_s(QUANTILES), strict=True):
            times.add(1000 * took_s, labels_of(request=name, quantile=str(quantile)))
        await pace.pause_if_due()
    errors = Family("kafka_network_requestmetrics_errors_total")
    for (key, code), occurred in sorted(node.counts.errors.items()):
        errors.add(occurred, labels_of(request=API[key].name, error=ErrorCode(code).name))
    connections = Family("kafka_server_socket_server_metrics_connection_count")
    for listener, count in node.counts.connections.items():
        connections.add(count(), labels_of(listener=listener))
    over_http = Family("kraft_http_requests_total").add(node.counts.http_requests)
    webhooks = Family("kraft_webhooks_refused_total")
    for (topic, status), total in node.counts.refused_webhooks.totals().items():
        webhooks.add(total, labels_of(topic=topic, status=str(status)))
    return [calls, times, errors, connections, over_http, webhooks, *_line_families(node.counts.refused_lines)]


def _line_families(refusals: LineRefusals) -> list[Family]:
    left_out = Family("kraft_lines_left_out_total")
    for topic, total in refusals.left_out_totals().items():
        left_out.add(total, labels_of(topic=topic))
    refused = Family("kraft_line_requests_refused_total")
    for (topic, status), total in refusals.refused_totals().items():
        refused.add(total, labels_of(topic=topic, status=str(status)))
    return [left_out, refused]


def _by_name(requests: Mapping[int, RequestTimes]) -> dict[str, RequestTimes]:
    """Return the requests' counts and times by the name of their API.

    As in Kafka, each fetch counts twice: as `Fetch`, and as `FetchConsumer` or `FetchFollower`.
    """
    named = {API[key].name: times for key, times in requests.items() if key not in (FOLLOWERS, ApiKey.FETCH)}
    fetches = {"FetchConsumer": requests.get(ApiKey.FETCH), "FetchFollower": requests.get(FOLLOWERS)}
    # The parts are copied, so that they still add up after a pause.
    made = {name: RequestTimes.sum([times]) for name, times in fetches.items() if times is not None}
    return {**named, **made, **({"Fetch": RequestTimes.sum(made.values())} if made else {})}
