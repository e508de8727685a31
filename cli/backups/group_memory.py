"""Estimates how much memory nodes need to accept the groups of a checkpoint (L10), and warns a backup's operator."""

import math
from collections.abc import Sequence
from typing import Final

import click

from archive.checkpoints import Checkpoint
from archive.group_offsets import GroupOffset
from broker import state_limits
from cli.client.cluster_partitions import list_brokers
from cli.client.http_client import HttpClient
from cli.terminal.failure import Failure
from cli.terminal.rendering import count

MARGIN: Final = 1.25
"""Groups are spread unevenly over their coordinators, and health warns from 80% of the limit."""
NODE_MIB_MIN: Final = 128


def needed_mib(checkpoint: Checkpoint) -> int:
    """Return the memory for a node that has a replica of every group."""
    size_bytes = sum(len(group_id) + _group_bytes(offsets) for group_id, offsets in checkpoint.groups.items())
    return math.ceil(MARGIN * size_bytes / state_limits.SHARE / 2**20)


def _group_bytes(offsets: Sequence[GroupOffset]) -> int:
    if queues := [committed.queue for committed in offsets if committed.queue is not None]:
        ranges_count = sum(
            len(queue.unfinished) + (len(queue.letters.waiting) if queue.letters else 0) for queue in queues
        )
        size_bytes = state_limits.QUEUE_BYTES + state_limits.QUEUE_PARTITION_BYTES * len(queues)
        return state_limits.GROUP_BYTES + size_bytes + state_limits.QUEUE_RANGE_BYTES * ranges_count
    size_bytes = sum(
        state_limits.OFFSETS_TOPIC_BYTES + len(topic) for topic in {committed.topic for committed in offsets}
    )
    return (
        state_limits.GROUP_BYTES
        + size_bytes
        + sum(state_limits.OFFSET_BYTES + len(committed.metadata) for committed in offsets)
    )


def warn_if_groups_do_not_fit(client: HttpClient, checkpoint: Checkpoint) -> None:
    """Warn, even with --quiet, unless a cluster like this one is known to have room for the checkpoint's groups."""
    if (mib := needed_mib(checkpoint)) <= NODE_MIB_MIN:
        return
    try:
        memory_mib, part = _smallest_node(client)
    except (Failure, KeyError, ValueError):  # the user may not read the settings, or the nodes are older than the limit
        advice = "check that the nodes have that much"
    else:
        if (mib := math.ceil(mib * part)) <= memory_mib:
            return
        advice = f"a node of this cluster has {memory_mib:,} MiB, so delete unused groups or add memory"
    groups = count(len(checkpoint.groups), "group")
    click.echo(f"kraft: warning: a restore of these {groups} needs about {mib:,} MiB in each node: {advice}", err=True)


def _smallest_node(client: HttpClient) -> tuple[int, float]:
    """Return the least memory of a node in MiB, and the part of all groups of which a node has a replica."""
    brokers = list_brokers(client)
    listed = (
        client.api.list_broker_configs(broker["broker_id"])["data"] for broker in brokers if not broker["is_fenced"]
    )
    settings = [{row["name"]: row["value"] or "" for row in rows} for rows in listed]
    factor = max(int(configs["offsets.topic.replication.factor"]) for configs in settings)
    replicas = 3 if factor == -1 else factor  # with -1, the topic gets up to three
    return min(int(configs["node.memory.bytes"]) for configs in settings) >> 20, min(replicas / len(brokers), 1)
