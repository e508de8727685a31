"""Write to a compacted topic on three nodes, and elect the node that has fallen behind."""

import asyncio
import shutil
import time
import uuid

from broker.replication.replica import ACKS_ALL
from metadata.requests import ElectLeadersRequest, PartitionName
from tests.broker.nodes import Three
from tests.waiting import until
from wire.record_batch import build_batch

CLEANS_SOON = ("log.cleaner.backoff.ms=50", "auto.leader.rebalance.enable=false")
COMPACTED = {"cleanup_policy": "compact", "segment_ms": "1", "min_cleanable_dirty_ratio": "0.01"}


async def put(replica, key: bytes, value: bytes | None) -> None:
    await asyncio.sleep(0.003)  # each record gets a later time than `segment.ms` allows, and so its own segment
    record = (key, value, (), time.time_ns() // 1_000_000)
    await replica.append(build_batch([record]), acks=ACKS_ALL, timeout_ms=20_000)


async def elect_the_first(three: Three, topic_id: uuid.UUID) -> None:
    """Node 1 is down and behind. Node 3 loses its log, and node 2 returns with its log after an unclean election."""
    folder = three.nodes[3].replica(topic_id, 0).log.folder
    await three.close()
    shutil.rmtree(folder)
    await three.start(1, 3)
    await until(lambda: three.state(topic_id).leader == -1 and not three.state(topic_id).in_sync_replicas)
    request = ElectLeadersRequest(election="UNCLEAN", partitions=(PartitionName(name="t", partition=0),), leader=1)
    assert (await three.nodes[1].admin(request, timeout_s=30)).changed == 1
    await until(lambda: len(three.state(topic_id).in_sync_replicas) == 2)
