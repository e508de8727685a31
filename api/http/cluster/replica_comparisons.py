"""The route `POST .../partitions/{partition_id}/replicas:compare`, which compares the in-sync replicas' records."""

from typing import Literal

from msgspec import UNSET, UnsetType

from api.http.access.needs import ALTER_CLUSTER
from api.http.protocol.answers import Answer
from api.http.routing.consequences import (
    NO_CONSEQUENCES,
)
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import PARTITION
from api.http.routing.route import SecondCopy
from broker.comparing.replica_comparison import Comparison
from metadata.image import Topic


class ComparedReplica(Answer):
    broker_id: int
    keys_count: int
    """How many keys have a value in the offsets that are or were compacted."""
    records_count: int
    """How many records the other offsets have."""
    checksum: str
    """A hash that is equal for replicas that have the same records."""


class LaterReplicaStart(Answer):
    broker_id: int
    start_offset: int
    leader_start_offset: int


class ReplicaComparisonData(Answer):
    topic_name: str
    partition_id: int
    verdict: Literal["same", "different", "unknown", "running"]
    """Whether the in-sync replicas have the same records. Repeat the request while it is `running`."""
    start_offset: int | None
    """The first offset that was compared, which all of the replicas have on their disks."""
    end_offset: int | None
    """The offset after the last one that was compared."""
    replicas: list[ComparedReplica]
    message: str | UnsetType = UNSET
    """Why some or all of the replicas were not compared."""
    later_starts: list[LaterReplicaStart] | UnsetType = UNSET
    """The followers whose logs start after the leader's. All replicas adopt such a start when that follower leads."""


@route(
    "POST",
    PARTITION + "/replicas:compare",
    "compareReplicas",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.HARMLESS,
    consequences=NO_CONSEQUENCES,
    only_reads=True,
)
async def post_compare(context: Context, topic: Topic, partition: int) -> ReplicaComparisonData:
    """Check whether the in-sync replicas of a partition have the same records.

    Each replica reads its whole log. Repeat the request at the same node while the verdict is `running`. In a compacted
    log, the last value of each key counts.
    """
    result = await context.node.replica_comparison.compare(topic.topic_id, partition)
    found = result or Comparison("unknown")
    replicas = [
        ComparedReplica(
            broker_id=broker_id,
            keys_count=digest.keys_count,
            records_count=digest.records_count,
            checksum=f"{digest.checksum:016x}",
        )
        for broker_id, digest in found.digests
    ]
    return ReplicaComparisonData(
        topic_name=topic.name,
        partition_id=partition,
        verdict="running" if result is None else result.verdict,
        start_offset=None if found.offsets is None else found.offsets.start_offset,
        end_offset=None if found.offsets is None else found.offsets.end_offset,
        replicas=replicas,
        message=found.problem or UNSET,
        later_starts=[LaterReplicaStart(**start._asdict()) for start in found.later_starts] or UNSET,
    )
