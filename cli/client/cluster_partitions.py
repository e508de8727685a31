"""Requests about partitions and brokers, parsers for options that name them, and texts that describe their state.

These functions raise Failure for a topic, partition or broker that does not exist, before a command changes anything.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Final, Literal, NamedTuple, TypedDict, TypeVar, cast

import click

from cli.client.concurrent_requests import ask_each
from cli.client.partial_results import CONTROLLER, unanswered_in
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.rendering import count, nodes_text

if TYPE_CHECKING:
    from cli.client.http_client import HttpClient
    from kraft_log.api_types import (
        BrokerData,
        EndpointData,
        PartitionData,
        PartitionDataList,
        PartitionFailure,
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
internal_option = click.option("--internal", is_flag=True, help="Include internal topics.")


class Trouble(NamedTuple):
    """A kind of problem that a partition can have.

    `state` is the filter that lists such partitions, `counted_in` is the field of the health resource that counts them,
    and `words` describe the problem to the operator.
    """

    state: State
    counted_in: Literal[
        "leaderless_partitions_count",
        "under_min_isr_partitions_count",
        "under_replicated_partitions_count",
        "reassigning_partitions_count",
    ]
    words: str


TROUBLES: Final = (
    Trouble("unavailable", "leaderless_partitions_count", "without a leader"),
    Trouble("under-min-isr", "under_min_isr_partitions_count", "below min ISR"),
    Trouble("under-replicated", "under_replicated_partitions_count", "under-replicated"),
    Trouble("reassigning", "reassigning_partitions_count", "moving"),
)
"""All kinds of problems of partitions, the worst first."""


class Selection(NamedTuple):
    """The partitions that the operator has selected in one topic. `partitions` is None for the whole topic."""

    topic: str
    partitions: tuple[int, ...] | None


def parse_selection(text: str) -> Selection:
    """Parse `TOPIC` or `TOPIC:0,2`."""
    topic, colon, numbers = text.partition(":")
    if not topic or (colon and not _are_numbers(numbers)):
        raise click.UsageError(f"{text}: expected TOPIC or TOPIC:PARTITION[,PARTITION...], such as orders:0,2.")
    return Selection(topic, tuple(map(int, numbers.split(","))) if colon else None)


def parse_partition(text: str) -> tuple[str, int]:
    """Parse `TOPIC-0` or `TOPIC:0`."""
    topic, separator, number = text.rpartition(":" if ":" in text else "-")
    if not topic or not separator or not _are_numbers(number) or "," in number:
        raise click.UsageError(f"{text}: expected TOPIC-PARTITION, such as orders-0.")
    return topic, int(number)


def parse_broker_ids(text: str, option: str) -> tuple[int, ...]:
    """Parse `2,3,4`; refuses duplicates."""
    if not _are_numbers(text) or len(set(text.split(","))) != len(text.split(",")):
        raise click.UsageError(f"{option} {text}: expected broker ids, each once, such as 2,3,4.")
    return tuple(map(int, text.split(",")))


def _are_numbers(text: str) -> bool:
    return all(item.isascii() and item.isdecimal() and len(item) < 11 for item in text.split(","))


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


def partitions_of(client: HttpClient, selections: Sequence[Selection]) -> list[PartitionData]:
    """Return the state of the selected partitions. Raise Failure if one of them does not exist."""
    found: list[PartitionData] = []
    topics = dict.fromkeys(selection.topic for selection in selections)
    listings = ask_each(client, lambda topic: list_partitions(client, topic=topic), topics)
    for topic, listed in zip(topics, listings, strict=True):
        rows = {row["partition_id"]: row for row in listed}
        choices = [selection.partitions for selection in selections if selection.topic == topic]
        numbers: set[int] = set()
        for choice in choices:
            numbers.update(rows if choice is None else choice)
        for number in sorted(numbers):
            if number not in rows:
                raise Failure(f"topic {topic} has no partition {number}: it has 0 to {max(rows)}", ExitCode.NOT_FOUND)
            found.append(rows[number])
    return found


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


def check_brokers(brokers: Sequence[BrokerData], ids: Collection[int], *, must_serve: bool) -> None:
    """Raise Failure if one of `ids` is not a registered broker. With `must_serve`, each must also be in service."""
    known = {broker["broker_id"]: broker for broker in brokers}
    for broker_id in ids:
        if (broker := known.get(broker_id)) is None:
            there = ", ".join(map(str, known))
            raise Failure(f"there is no broker {broker_id}: the brokers are {there}", ExitCode.NOT_FOUND)
        if must_serve and not in_service(broker):
            what = "offline" if broker["is_fenced"] else "stopping"
            raise Failure(f"node {broker_id} is {what}: it can't take replicas now", ExitCode.CONFLICT)


def in_service(broker: BrokerData) -> bool:
    return not broker["is_fenced"] and not broker["is_draining"]


def state_of(row: PartitionData) -> str:
    """Describe the partition's problems and its reassignment in a few words, the worst first, or return `ok`."""
    words = []
    replicas = target_of(row)
    in_sync = row["in_sync_replica_ids"]
    if row["leader_id"] is None:
        words.append("no leader")
    if row["is_under_min_isr"]:
        words.append(f"below min ISR ({len(in_sync)} of {row['min_in_sync_replicas']})")
    elif row["is_under_replicated"]:
        words.append(f"under-replicated ({len(set(in_sync) & set(replicas))} of {len(replicas)})")
    if moving := moving_of(row):
        words.append(f"moving {moving}")
    return ", ".join(words) or "ok"


def moving_of(row: PartitionData) -> str:
    """Return the replicas that a reassignment adds and removes, such as `+4 -1`, or "" without a reassignment."""
    coming = [f"+{replica}" for replica in row["adding_replica_ids"]]
    return " ".join([*coming, *(f"-{replica}" for replica in row["removing_replica_ids"])])


def behind_of(row: PartitionData) -> str:
    """List the replicas that are out of sync, each with its lag if any is known: `node 1, node 2 by 120 records`."""
    followers = {follower["broker_id"]: follower["lag"] for follower in row["followers"] or ()}
    lacking = [replica for replica in row["replica_ids"] if replica not in row["in_sync_replica_ids"]]
    words = []
    for replica in lacking:
        lag = followers.get(replica)
        words.append(f"node {replica} by {count(lag, 'record')}" if lag else f"node {replica}")
    return ", ".join(words)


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


def failures_text(failures: Sequence[PartitionFailure], what: str) -> str:
    """Return a message that counts the partitions for which a request failed, and names the first five."""
    lines = [f"{name_of(failure)}: {failure['message']}" for failure in failures[:5]]
    if len(failures) > len(lines):
        lines.append(f"and {len(failures) - len(lines):,} more")
    return "\nkraft: ".join([f"{count(len(failures), 'partition')} {what}", *lines])


def brokers_text(broker_ids: Sequence[int]) -> str:
    """Name the brokers in words, such as `broker 2` or `brokers 1 and 3`."""
    return nodes_text(broker_ids, verb=False).replace("node", "broker", 1)
