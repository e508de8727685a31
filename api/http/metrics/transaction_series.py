"""Metrics of transactions. A node reports them for the transactions it coordinates and the partitions it leads.

A cluster that has never had a transaction has no series by partition.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from api.http.metrics.exposition import Family, labels_of
from api.http.metrics.partition_series import named_topics
from broker.transactions.hanging import open_transactions_of
from metadata.broker_reports import HangingCause

if TYPE_CHECKING:
    from broker.node import Node
    from broker.steps import Pace

LATE_MS: Final = 300_000
"""How much longer than `transaction.max.timeout.ms` a transaction must be open to count as late, as in KIP-664."""


async def transaction_families(node: Node, pace: Pace) -> list[Family]:
    counts = node.transactions.counts
    ended = Family("kraft_transactions_ended_total")
    for outcome in ("committed", "aborted"):
        ended.add(counts[outcome], labels_of(outcome=outcome))
    hanging = Family("kraft_transactions_hanging")
    for cause in HangingCause:
        count = sum(tally.count for tally in node.coordinators.hanging_watch.summary if tally.cause == cause)
        hanging.add(count, labels_of(cause=cause))
    open_count = 0
    for shard in node.coordinators.transaction_search.shards():
        open_count += len(node.coordinators.transaction_search.unfinished_in(shard))
        await pace.pause_if_due()
    return [
        ended,
        hanging,
        Family("kraft_transactions_timed_out_total").add(counts["timed_out"]),
        Family("kraft_transactions_open").add(open_count),
        *await _of_partitions(node, pace),
    ]


async def _of_partitions(node: Node, pace: Pace) -> list[Family]:
    """Return how far open transactions hold back each led partition, and how many have a late transaction."""
    lags = Family("kafka_cluster_partition_laststableoffsetlag")
    late_ms = node.transactions.settings.timeout_ms_max + LATE_MS
    late_count = 0
    named = named_topics(node.image)
    if node.transactions.has_topic:
        for replica in node.replicas():
            log = replica.log
            if log.producers.has_transactions and replica.is_leader and not replica.is_isolated:
                late_count += any(transaction.open_ms > late_ms for transaction in open_transactions_of(replica))
                if replica.topic in named:
                    labels = labels_of(topic=replica.topic, partition=str(replica.partition))
                    lags.add(log.high_watermark - log.last_stable_offset, labels)
                await pace.pause_if_due()
    late = Family("kafka_server_replicamanager_partitionswithlatetransactionscount")
    return [lags, late.add(late_count)]
