"""Metrics of tiered storage. A node reports none of them while no topic uses the store."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from api.http.metrics.exposition import Family, LoopTurns, counter, gauge, labels_of
from api.http.metrics.partition_series import named_topics

if TYPE_CHECKING:
    from broker.node import Node

_KAFKA: Final = "kafka_server_brokertopicmetrics_remote"


async def store_families(node: Node, turns: LoopTurns) -> list[Family]:
    if not node.remote.is_used:
        return []
    service, remote = node.remote.service, node.image.remote
    leaders, reads = service.leaders, service.reads
    families = [
        gauge("kraft_store_in_use", "1 if the store answers this node and is its cluster's.").add(
            int(service.ownership.is_owner)
        ),
        counter(f"{_KAFKA}copybytes_total", "Bytes of batches uploaded.").add(leaders.uploads.uploaded_bytes),
        counter(f"{_KAFKA}copyerrors_total", "Uploads that failed.").add(leaders.failures),
        counter(f"{_KAFKA}fetchbytes_total", "Bytes of batches downloaded for readers.").add(reads.downloaded_bytes),
        counter(f"{_KAFKA}fetcherrors_total", "Downloads that failed.").add(reads.failures),
        counter("kraft_store_deleted_files_total", "Files that this node's sweeps have deleted.").add(
            service.checkpoints.deleted_count
        ),
        gauge("kraft_store_checkpoint_interval_seconds", "How often a checkpoint is due.").add(
            node.config.remote.checkpoint_interval_ms / 1000
        ),
        *await _of_topics(node, turns),
    ]
    if node.quorum.is_leader and remote.checkpoint is not None:
        age = gauge("kraft_store_checkpoint_age_seconds", "Age of the newest checkpoint: what a lost cluster loses.")
        families.append(age.add(max(0, node.clock.wall_ms() - remote.checkpoint_ms) // 1000))
    return families


async def _of_topics(node: Node, turns: LoopTurns) -> list[Family]:
    """Return each topic's bytes in the store and bytes waiting for upload, over the partitions that this node leads."""
    stored, waiting, named = Counter[str](), Counter[str](), named_topics(node.image)
    for led in list(node.remote.service.leaders.partitions.values()):
        if (name := led.log.topic_name) in named and led.is_current and not led.replica.is_cut_off:
            stored[name] += led.stored.size_bytes
            waiting[name] += led.waiting_bytes
        await turns.pause_if_due()
    sizes = gauge(f"{_KAFKA}logsizebytes", "Bytes in the store, of the partitions led here.")
    lags = gauge(f"{_KAFKA}copylagbytes", "Bytes that wait for the store, of the partitions led here.")
    for name, size_bytes in stored.items():
        sizes.add(size_bytes, labels_of(topic=name))
        lags.add(waiting[name], labels_of(topic=name))
    return [sizes, lags]
