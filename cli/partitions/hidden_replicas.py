"""Notices that the list of partitions lacks the topics that the user may not see, for commands that act on all of them.

Each broker's description counts all its replicas for every user, so the comparison reveals nothing new.
"""

from collections.abc import Collection

from cli.client.cluster_partitions import list_brokers, list_partitions
from cli.client.http_client import HttpClient
from cli.terminal.invocation import current
from cli.terminal.rendering import count


def count_hidden_replicas(client: HttpClient, broker_ids: Collection[int] = ()) -> int:
    """Return how many replicas on these brokers, or on all, belong to topics that the user may not describe."""

    def count_missing() -> int:
        counts = {broker["broker_id"]: broker["replicas_count"] for broker in list_brokers(client)}
        chosen = set(broker_ids or counts).intersection(counts)
        listed = sum(len(chosen.intersection(row["replica_ids"])) for row in list_partitions(client))
        later = sum(broker["replicas_count"] for broker in list_brokers(client) if broker["broker_id"] in chosen)
        return max(0, min(later, sum(counts[broker_id] for broker_id in chosen)) - listed)

    # The counts are read before and after the list, because topics come and go meanwhile. A replica that has left and
    # another that has come can still look like a hidden replica, but hardly twice.
    return count_missing() and count_missing()


def note_hidden_replicas(client: HttpClient, broker_ids: Collection[int] = ()) -> None:
    """Print a notice if the command leaves out partitions because the user may not see them."""
    if hidden_count := count_hidden_replicas(client, broker_ids):
        current().notice(f"kraft: this omits {count(hidden_count, 'replica')} of topics that you may not describe")
