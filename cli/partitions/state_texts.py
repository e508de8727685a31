"""Describes the state of partitions in words, for `kraft partition` and `kraft status`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from cli.client.cluster_partitions import State, name_of, target_of
from cli.terminal.rendering import count, nodes_text

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kraft_log.api_types import PartitionData, PartitionFailure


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


def failures_text(failures: Sequence[PartitionFailure], what: str) -> str:
    """Return a message that counts the partitions for which a request failed, and names the first five."""
    lines = [f"{name_of(failure)}: {failure['message']}" for failure in failures[:5]]
    if len(failures) > len(lines):
        lines.append(f"and {len(failures) - len(lines):,} more")
    return "\nkraft: ".join([f"{count(len(failures), 'partition')} {what}", *lines])


def brokers_text(broker_ids: Sequence[int]) -> str:
    """Name the brokers in words, such as `broker 2` or `brokers 1 and 3`."""
    return nodes_text(broker_ids, verb=False).replace("node", "broker", 1)
