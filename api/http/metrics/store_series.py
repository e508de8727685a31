"""Metrics of tiered storage. A node reports none of them while no topic uses the store."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from api.http.metrics.exposition import Family, labels_of
from api.http.metrics.partition_series import named_topics

if TYPE_CHECKING:
    from broker.node import Node
    from broker.steps import Pace


async def store_families(node: Node, pace: Pace) -> list[Family]:
    if not node.remote.is_used:
        return []
    service = node.remote.service
    remote = node.image.remote
    leaders = service.leaders
    reads = service.reads
    families = [
        Family("kraft_store_in_use").add(int(service.ownership.is_owner)),
        Family("kafka_server_brokertopicmetrics_remotecopybytes_total").add(leaders.uploads.uploaded_bytes),
        Family("kafka_server_brokertopicmetrics_remotecopyerrors_total").add(leaders.failures),
        Family("kafka_server_brokertopicmetrics_remotefetchbytes_total").add(reads.downloaded_bytes),
        Family("kafka_server_brokertopicmetrics_remotefetcherrors_total").add(reads.failures),
        Family("kraft_store_deleted_files_total").add(service.checkpoints.deleted_count),
        Family("kraft_store_checkpoint_interval_seconds").add(node.config.remote.checkpoint_interval_ms / 1000),
        *await _of_topics(node, pace),
    ]
    if node.quorum.is_leader and remote.checkpoint is not None:
        age = Family("kraft_store_checkpoint_age_seconds")
        families.append(age.add(max(0, node.clock.wall_ms() - remote.checkpoint_ms) // 1000))
    return families


async def _of_topics(node: Node, pace: Pace) -> list[Family]:
    """Return each topic's bytes in the store and bytes waiting for upload, over the partitions that this node leads."""
    uploaded = Counter[str]()
    waiting = Counter[str]()
    named = named_topics(node.image)
    for led in list(node.remote.service.leaders.partitions.values()):
        if (name := led.log.topic_name) in named and led.is_current and not led.replica.is_isolated:
            uploaded[name] += led.uploaded.size_bytes
            waiting[name] += led.waiting_bytes
        await pace.pause_if_due()
    sizes = Family("kafka_server_brokertopicmetrics_remotelogsizebytes")
    lags = Family("kafka_server_brokertopicmetrics_remotecopylagbytes")
    for name, size_bytes in uploaded.items():
        sizes.add(size_bytes, labels_of(topic=name))
        lags.add(waiting[name], labels_of(topic=name))
    return [sizes, lags]
