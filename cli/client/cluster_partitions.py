"""Requests that list partitions, topics and brokers, and the facts that their rows give."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Final, Literal, TypedDict, TypeVar, cast

from cli.terminal.partial_results import CONTROLLER, unanswered_in

if TYPE_CHECKING:
    from cli.client.http_client import HttpClient
    from kraft_log.api_types import (
        BrokerData,
        EndpointData,
        PartitionData,
        PartitionDataList,
        ReassignmentData,
        TopicData,
    )

Resource = TypeVar("Resource", bound=Mapping[str, object])
State = Literal["unavailable", "under-min-isr", "under-replicated", "reassigning"]
PAGE: Final = 10_000
INTERNAL_TOPICS: Final = frozenset({"__consumer_offsets", "__transaction_state"})
MARKED_TOPICS: Final = ("__schemas", "__schedules")
"""The usual names of the internal topics that only a node can recognise, because a user's topic may have these names.

They are repeated from metadata/topic_names.py, which is slow to import.
"""


def list_brokers(client: HttpClient, *, with_lag: bool = False) -> list[BrokerData]:
    """The registered brokers, sorted by id."""
    return [without_links(broker) for broker in client.api.list_brokers(lag=with_lag or None)["data"]]


def endpoint_text(endpoint: EndpointData | None) -> str | None:
    """Format an endpoint as `host:port`, with an IPv6 address in brackets. None stays None."""
    if endpoint is None:
        return None
    host = endpoint["host"]
    return f"{f'[{host}]' if ':' in host else host}:{endpoint['port']}"


def list_partitions(
    client: HttpClient, *, topic: str | None = None, state: State | None = None, broker_id: int | None = None
) -> list[PartitionData]:
    """Return the cluster's partitions, optionally only those of a topic, in a state, or with a replica on a broker."""
    listed = client.api.list_all_partitions(limit=PAGE, state=state, broker_id=broker_id, topic=topic)
    return [without_links(partition) for partition in listed["data"]]


def lacks_of(listed: PartitionDataList, rows: Iterable[PartitionData], *, needs_offsets: bool) -> list[str]:
    """Return what has not responded for the `rows` of a list that a command prints.

    Partitions are among them only if the command `needs_offsets`, because everything else comes from the metadata.
    """
    needed = {name_of(row) for row in rows if needs_offsets}
    return [name for name in unanswered_in(listed) if name == CONTROLLER or name in needed]


def reassignments(client: HttpClient) -> dict[tuple[str, int], ReassignmentData]:
    """The reassignments in progress, by topic and partition."""
    return {key_of(move): without_links(move) for move in client.api.list_all_reassignments(limit=PAGE)["data"]}


def list_topics(client: HttpClient, *, internal: bool) -> list[TopicData]:
    """The topics, sorted by name."""
    found = [without_links(topic) for topic in client.api.list_topics()["data"]]
    listed = [topic for topic in found if internal or not is_internal(topic)]
    return sorted(listed, key=lambda topic: str(topic["topic_name"]))


def is_internal(topic: TopicData) -> bool:
    return bool(topic.get("is_internal")) or topic["topic_name"] in INTERNAL_TOPICS


def internal_among(client: HttpClient, names: Iterable[str]) -> set[str]:
    """Return which of these names, all of existing topics, are internal topics.

    A name that begins like one of `MARKED_TOPICS` costs a request, because only a node knows whether it is internal.
    """
    return {
        name
        for name in set(names)
        if name in INTERNAL_TOPICS or (name.startswith(MARKED_TOPICS) and client.api.get_topic(name)["is_internal"])
    }


class OfPartition(TypedDict):
    """The fields that identify a partition, which every API resource about a single partition has."""

    topic_name: str
    partition_id: int


def key_of(row: OfPartition) -> tuple[str, int]:
    return row["topic_name"], row["partition_id"]


def name_of(row: OfPartition) -> str:
    """Return the partition's name as Kafka writes it, such as `orders-0`."""
    return f"{row['topic_name']}-{row['partition_id']}"


def target_of(row: PartitionData) -> list[int]:
    """Return the replicas that the partition will have when any reassignment has ended, the preferred leader first."""
    return [replica for replica in row["replica_ids"] if replica not in row["removing_replica_ids"]]


def in_service(broker: BrokerData) -> bool:
    return not broker["is_fenced"] and not broker["is_draining"]


def without_links(resource: Resource) -> Resource:
    """Return a resource of the HTTP API without `kind`, `metadata` and its links to other resources, for printing.

    The result keeps the static type of the resource. That is safe because no command reads the removed fields.
    """
    kept = {
        key: value
        for key, value in resource.items()
        if key not in ("kind", "metadata") and not (isinstance(value, dict) and set(value) == {"related"})
    }
    return cast("Resource", kept)
