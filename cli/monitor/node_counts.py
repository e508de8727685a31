"""What one node has counted, from its `/metrics`, and the rates between two readings."""

import re
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from cli.monitor.poller import Reading

_LABEL: Final = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')
_TRAFFIC: Final = {
    "kafka_server_brokertopicmetrics_messagesin_total": "records_in",
    "kafka_server_brokertopicmetrics_bytesin_total": "bytes_in",
    "kafka_server_brokertopicmetrics_bytesout_total": "bytes_out",
}
_REQUESTS: Final = ("kafka_network_requestmetrics_requests_total", "kraft_http_requests_total")
_CPU: Final = "process_cpu_seconds_total"
_BUSY: Final = "kraft_event_loop_busy_seconds_total"
_MEMORY: Final = "process_resident_memory_bytes"
_FREE: Final = "kraft_log_directory_free_bytes"
_WANTED: Final = frozenset({*_TRAFFIC, *_REQUESTS, _CPU, _BUSY, _MEMORY, _FREE})
_OF_FOLLOWERS: Final = ("FetchFollower", "Fetch")
"""The request labels that do not count as requests of clients. `Fetch` is `FetchFollower` plus `FetchConsumer`."""


class Traffic(NamedTuple):
    """Records written, bytes written and bytes read, either as running totals or as rates per second."""

    records_in: float = 0.0
    bytes_in: float = 0.0
    bytes_out: float = 0.0


class NodeCounts(NamedTuple):
    cpu_s: float
    requests: float
    """The number of requests that the node has had from clients, without the fetches of followers."""
    memory_bytes: float
    free_bytes: float | None
    """The free space of the log directory that has the least. None if no log directory works."""
    traffic: Traffic
    topics: Mapping[str, Traffic]
    busy_s: float = 0.0
    """The time in which the node's event loop was busy."""


class NodeRates(NamedTuple):
    """A node's rates per second between two readings of its counters."""

    cpu_percent: float
    """The node's use of CPU, where 100 means one whole core."""
    requests: float
    traffic: Traffic
    topics: Mapping[str, Traffic]
    busy_percent: float = 0.0
    """How full the node's core is, where 100 means that the node can do no more, whatever its CPU limit."""


def total(traffics: Iterable[Traffic]) -> Traffic:
    """Return the sum of each field."""
    return Traffic(*map(sum, zip(Traffic(), *traffics, strict=True)))


def parse_counts(text: str) -> NodeCounts:
    """Parse a node's `/metrics`, in Prometheus' text format. Metrics that `kraft top` does not show are skipped."""
    sums: dict[str, float] = {}
    topics: dict[str, dict[str, float]] = {}
    total: dict[str, float] = {}
    free: list[float] = []
    for line in text.split("\n"):
        name = line.partition(" ")[0].partition("{")[0]
        if name not in _WANTED:
            continue
        labels = dict(_LABEL.findall(line))
        value = float(line.rpartition(" ")[2])
        if name in _TRAFFIC:
            counts = topics.setdefault(labels["topic"], {}) if "topic" in labels else total
            counts[_TRAFFIC[name]] = value
        elif name == _FREE:
            free.append(value)
        elif labels.get("request") not in _OF_FOLLOWERS:
            kind = "requests" if name in _REQUESTS else name
            sums[kind] = sums.get(kind, 0.0) + value
    return NodeCounts(
        cpu_s=sums.get(_CPU, 0.0),
        requests=sums.get("requests", 0.0),
        memory_bytes=sums.get(_MEMORY, 0.0),
        free_bytes=min(free, default=None),
        traffic=Traffic(**total),
        topics={topic: Traffic(**counts) for topic, counts in topics.items()},
        busy_s=sums.get(_BUSY, 0.0),
    )


def rates_between(before: Reading[NodeCounts], after: Reading[NodeCounts]) -> NodeRates:
    """Return the rates between two readings. If the node has restarted in between, its counters count from 0."""
    elapsed_s = max(after.at_s - before.at_s, 1e-3)
    old = before.value
    new = after.value
    # The CPU time of a process never falls, so this is a new process.
    if new.cpu_s < old.cpu_s:
        old = NodeCounts(0.0, 0.0, 0.0, None, Traffic(), {})

    def rate(was: Traffic, now: Traffic) -> Traffic:
        return Traffic(*(max(0.0, end - start) / elapsed_s for start, end in zip(was, now, strict=True)))

    busy_s = new.busy_s - old.busy_s
    return NodeRates(
        cpu_percent=100 * (new.cpu_s - old.cpu_s) / elapsed_s,
        requests=max(0.0, new.requests - old.requests) / elapsed_s,
        traffic=rate(old.traffic, new.traffic),
        topics={topic: rate(old.topics.get(topic, Traffic()), counts) for topic, counts in new.topics.items()},
        busy_percent=100 * min(max(busy_s / elapsed_s, 0.0), 1.0),
    )
