"""Combines the latest readings of a cluster's health, groups and nodes into the report that `kraft top` shows.

Each node is asked for its own metrics. If a node does not respond, the report says so and still shows the other nodes.
"""

import time
from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

from cli.client.bootstrap import Server
from cli.client.cluster_partitions import INTERNAL_TOPICS, MARKED_TOPICS, list_brokers
from cli.client.http_client import HttpClient, RequestFailure, checked_servers
from cli.client.node_servers import add_nodes, node_servers
from cli.monitor.group_lags import GroupLag, GroupLags
from cli.monitor.node_counts import NodeCounts, NodeRates, Traffic, parse_counts, rates_between, total
from cli.monitor.poller import Poller
from cli.terminal.invocation import Invocation
from kraft_log.api_types import BrokerData, HealthData
from kraft_log.core.requests.cluster_check import ClusterCheck

Row = dict[str, object]
"""A part of the report, as it is printed in JSON."""
TIMEOUT_S: Final = 5.0
LISTED_MAX: Final = 100
"""The most topics, and the most groups, that a report lists."""


class _ClusterState(NamedTuple):
    health: HealthData | None
    brokers: Sequence[BrokerData]


class ClusterView:
    """Polls a cluster in background threads from its creation until `close`, and builds reports from the readings."""

    def __init__(self, invocation: Invocation, interval_s: float, *, internal: bool) -> None:
        """Read the cluster's state once, and start the pollers. Raise Failure if no node responds."""
        self._invocation = invocation
        self._interval_s = interval_s
        self._internal = internal
        self._notices: list[str] = []
        given = checked_servers(invocation)
        self._check = ClusterCheck(given, self._notices.append)
        self._lister = client = self._new_client(given)
        try:
            state = _read_state(client)  # in this thread, since it may ask for a password
            add_nodes(invocation, client, state.brokers)
        finally:
            client.close()
        known = client.servers
        self._cluster = Poller(self._new_client(known), _read_state, interval_s)
        self._groups = Poller(self._new_client(known), GroupLags().read, interval_s)
        self._changes_count = 0
        self._nodes: dict[int, Poller[NodeCounts]] = {}
        self._watch_nodes(state.brokers)

    def wait(self, readings: int, timeout_s: float = TIMEOUT_S) -> None:
        """Wait until each poller has `readings` readings (1 or 2), has failed, or is more than `timeout_s` late."""
        deadline = time.monotonic() + self._interval_s * (readings - 1) + timeout_s
        for poller in self._feeds():
            poller.wait(readings, max(0.0, deadline - time.monotonic()))

    def close(self) -> None:
        for poller in self._feeds():
            poller.close()

    def report(self) -> Row:
        """Return a report made from the newest readings. Rates that are not known yet are None."""
        if self._changes_count != self._check.changes_count:
            self._begin_again()
        reading = self._cluster.latest
        state = reading.value if reading is not None else _ClusterState(None, ())
        self._watch_nodes(state.brokers)
        rates = {broker_id: _rates(poller) for broker_id, poller in self._nodes.items()}
        known = [found for found in rates.values() if found is not None]
        groups = self._groups.latest.value if self._groups.latest is not None else []
        reasons = list(self._reasons(state))
        return {
            "timestamp": time.time_ns() // 1_000_000,
            "cluster_id": state.health and state.health["cluster_id"],
            "healthy": not reasons,
            "reasons": reasons,
            "conditions": state.health["conditions"] if state.health else [],
            "notice": self._notices[-1] if self._notices else None,
            "topics_count": state.health and state.health["topics_count"],
            "partitions_count": state.health and state.health["partitions_count"],
            "internal_topics_count": state.health and state.health["internal_topics_count"],
            "internal_partitions_count": state.health and state.health["internal_partitions_count"],
            "requests_per_s": _rounded(sum(found.requests for found in known)) if known else None,
            **_traffic(total(found.traffic for found in known) if known else None),
            "nodes": [self._node_row(broker, rates.get(broker["broker_id"])) for broker in state.brokers],
            "groups": [_group_row(group) for group in groups[:LISTED_MAX]],
            "groups_count": len(groups),
            "topics": self._topic_rows(known),
        }

    def _feeds(self) -> list[Poller[Any]]:
        return [self._cluster, self._groups, *self._nodes.values()]

    def _new_client(self, known: Sequence[Server]) -> HttpClient:
        return HttpClient(known, timeout_s=self._invocation.timeout_s or TIMEOUT_S, cluster=self._check)

    def _begin_again(self) -> None:
        """Drop all readings, because the given addresses lead to another cluster now. Rates must not span both."""
        self.close()
        self._changes_count = self._check.changes_count
        self._nodes = {}
        given = [server for server in self._lister.servers if server.learned_by is None]
        self._lister.servers = given
        self._cluster = Poller(self._new_client(given), _read_state, self._interval_s)
        self._groups = Poller(self._new_client(given), GroupLags().read, self._interval_s)
        self._cluster.wait(1, TIMEOUT_S)

    def _watch_nodes(self, brokers: Sequence[BrokerData]) -> None:
        if {broker["broker_id"] for broker in brokers} == set(self._nodes) or not brokers:
            return
        listed = node_servers(self._invocation, self._lister, brokers)
        for broker_id in [node_id for node_id in self._nodes if node_id not in listed]:
            self._nodes.pop(broker_id).close()
        for broker_id, server in listed.items():
            if broker_id not in self._nodes:
                self._nodes[broker_id] = Poller(self._new_client([server]), _read_counts, self._interval_s)

    def _reasons(self, state: _ClusterState) -> Iterator[str]:
        if self._cluster.failure is not None:
            yield self._cluster.failure.message
        fenced = {broker["broker_id"] for broker in state.brokers if broker["is_fenced"]}
        for broker_id, poller in self._nodes.items():
            if isinstance(poller.failure, RequestFailure):
                yield f"the metrics of node {broker_id} can't be read: {poller.failure.message}"
            elif poller.failure is not None and broker_id not in fenced:  # else it is among the health's reasons
                yield f"this machine can't reach node {broker_id}: {poller.failure.problem}"
        yield from state.health["reasons"] if state.health else ()
        if self._groups.failure is not None and self._cluster.failure is None:
            yield f"the consumer lag is out of date: {self._groups.failure.message}"

    def _node_row(self, broker: BrokerData, rates: NodeRates | None) -> Row:
        poller = self._nodes.get(broker["broker_id"])
        counts = (
            poller.latest.value if poller is not None and poller.latest is not None and poller.failure is None else None
        )
        return {
            "node_id": broker["broker_id"],
            "state": _state_of(broker, poller),
            "cpu_percent": None if rates is None else _rounded(rates.cpu_percent),
            "busy_percent": None if rates is None else _rounded(rates.busy_percent),
            "memory_bytes": None if counts is None else int(counts.memory_bytes),
            "free_bytes": None if counts is None or counts.free_bytes is None else int(counts.free_bytes),
            "requests_per_s": None if rates is None else _rounded(rates.requests),
            **_traffic(None if rates is None else rates.traffic),
        }

    def _topic_rows(self, known: Sequence[NodeRates]) -> list[Row]:
        names = {
            name
            for found in known
            for name in found.topics
            if self._internal or name not in (*INTERNAL_TOPICS, *MARKED_TOPICS)
        }
        sums = {name: total(found.topics[name] for found in known if name in found.topics) for name in names}
        busiest = sorted(sums, key=lambda name: (-sums[name].bytes_in - sums[name].bytes_out, name))
        return [{"topic_name": name, **_traffic(sums[name])} for name in busiest[:LISTED_MAX]]


def _read_state(client: HttpClient) -> _ClusterState:
    return _ClusterState(client.api.get_health(limit=0), list_brokers(client))


def _read_counts(client: HttpClient) -> NodeCounts:
    return parse_counts(client.api.using(retry=False).get_metrics().decode(errors="replace"))


def _rates(poller: Poller[NodeCounts]) -> NodeRates | None:
    before = poller.before
    latest = poller.latest
    return None if before is None or latest is None or poller.failure else rates_between(before, latest)


def _state_of(broker: BrokerData, poller: Poller[NodeCounts] | None) -> str:
    is_silent = poller is not None and poller.failure is not None and not isinstance(poller.failure, RequestFailure)
    if broker["is_fenced"]:
        return "down" if is_silent else "fenced"
    if is_silent:
        return "no answer"
    return "stopping" if broker["is_draining"] else "ready"


def _group_row(group: GroupLag) -> Row:
    topic, partition = group.behind_most or (None, None)
    return {
        "consumer_group_id": group.group_id,
        "type": group.type,
        "state": group.state,
        "members_count": group.members_count,
        "lag": group.lag,
        "lag_growth_per_s": None if group.growth_per_s is None else _rounded(group.growth_per_s),
        "max_lag_topic_name": topic,
        "max_lag_partition_id": partition,
    } | (group.times._asdict() if group.queue is None else {"queue": group.queue})


def _traffic(traffic: Traffic | None) -> Row:
    return {f"{name}_per_s": None if traffic is None else _rounded(getattr(traffic, name)) for name in Traffic._fields}


def _rounded(number: float) -> float:
    return round(number, 1)
