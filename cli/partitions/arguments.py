"""Parses the arguments that name partitions and brokers, and looks them up in the cluster.

A topic, partition or broker that does not exist raises Failure, before a command changes anything.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

import click

from cli.client.cluster_partitions import in_service, list_partitions
from cli.client.concurrent_requests import ask_each
from cli.terminal.failure import ExitCode, Failure

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from cli.client.http_client import HttpClient
    from kraft_log.api_types import BrokerData, PartitionData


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
