"""The filters of `kafka-topics --describe`, which print one line for each matching partition or topic.

A script for a rolling restart counts those lines, and stops the next node when there are none. Its pipe hides the exit
code. So a filter that can't tell prints its error as a line on stdout too, as Kafka's tool does.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final, NamedTuple

import click

from cli.client.cluster_partitions import State, key_of, list_partitions
from cli.client.concurrent_requests import ask_each
from cli.client.http_client import HttpClient
from cli.terminal.failure import ExitCode, Failure
from cli.topic import partition_line, topic_line
from kraft_log.api_types import PartitionData, TopicData


class PartitionFilter(NamedTuple):
    """Selects the partitions that are in one of the `states`, and that `matches` accepts. None is any state."""

    help: str
    states: tuple[State | None, ...]
    matches: Callable[[PartitionData], bool] = lambda _: True


FILTERS: Final = {
    "under_replicated_partitions": PartitionFilter("with a replica that is not in sync", ("under-replicated",)),
    "unavailable_partitions": PartitionFilter("without a leader", ("unavailable",)),
    "under_min_isr_partitions": PartitionFilter(
        "without a leader, or with fewer in-sync replicas than the minimum", ("under-min-isr", "unavailable")
    ),
    "at_min_isr_partitions": PartitionFilter(
        "with exactly the minimum of in-sync replicas",
        (None,),
        lambda row: len(row["in_sync_replica_ids"]) == row["min_in_sync_replicas"],
    ),
}


def filter_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add a flag for each of `FILTERS`."""
    for name, wanted in reversed(FILTERS.items()):
        text = f"With --describe, show only the partitions {wanted.help}."
        function = click.option(f"--{name.replace('_', '-')}", is_flag=True, help=text)(function)
    return function


@contextmanager
def failure_as_line() -> Iterator[None]:
    try:
        yield
    except (Failure, click.UsageError):
        click.echo("Error: the state of the partitions is unknown")
        raise


def print_partitions(client: HttpClient, names: Collection[str], filters: Sequence[PartitionFilter]) -> None:
    """Print the partitions of these topics that match any of the filters."""
    only_topic = next(iter(names)) if len(names) == 1 else None
    found = {
        key_of(row): row
        for wanted in filters
        for state in wanted.states
        for row in list_partitions(client, topic=only_topic, state=state)
        if row["topic_name"] in names and wanted.matches(row)
    }
    for key in sorted(found):
        click.echo(partition_line(found[key], names_topic=True, wide=False))
    # Only a controller can take a node out of the in-sync replicas. Without one, all partitions look as they did.
    if client.api.get_cluster()["controller_id"] is None:
        message = "the cluster has no controller, so its partitions may be worse off: start a majority of the voters"
        raise Failure(message, ExitCode.UNAVAILABLE)


def print_topics_with_overrides(client: HttpClient, topics: Sequence[TopicData]) -> None:
    listings = ask_each(client, lambda topic: client.api.list_topic_configs(topic["topic_name"])["data"], topics)
    for topic, configs in zip(topics, listings, strict=True):
        if own := {entry["name"]: entry["value"] for entry in configs if not entry["is_default"]}:
            click.echo(topic_line(topic, own))
