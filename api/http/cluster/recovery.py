"""The route that recovers a cluster that has lost a majority of its voters, or has older metadata than logs."""

from collections.abc import AsyncIterator
from typing import Annotated, Final

from msgspec import Meta, Struct

from api.http.access.needs import ALTER_CLUSTER
from api.http.protocol.answers import Answer
from api.http.protocol.errors import EXISTS, ApiError
from api.http.routing.consequences import (
    Consequence,
    ProposedRequest,
    loss_now,
)
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import CLUSTER
from api.http.routing.route import SecondCopy
from metadata.bounds import BrokerIdField
from metadata.broker_reports import NAMED_MAX
from wire.errors import NEEDS_OPERATOR, RefusedError

TIMEOUT_S: Final = 120.0


class RecoveryRequest(Struct, forbid_unknown_fields=True):
    dry_run: bool = False
    """If true, only report what the recovery would do."""
    lost_node_ids: Annotated[list[BrokerIdField], Meta(max_length=NAMED_MAX)] | None = None
    """After the loss of a majority, the ids of exactly those nodes that do not respond.

    A dry run may omit this field.
    """


class UnknownTopicData(Answer):
    """A topic whose folders are on the disks, but which the metadata does not have."""

    topic_name: str
    partitions_count: int
    size_bytes: int
    """The size of the topic's records, counting one replica of each partition."""


class RecoveryData(Answer, tag_field="kind", tag="KraftRecovery"):
    """What the recovery did, or would do."""

    cluster_id: str
    dry_run: bool
    node_ids: list[int]
    """The nodes that take part in the recovery. In each partition, the node with the longest log becomes the leader."""
    silent_node_ids: list[int]
    """The nodes that are down. Records that only they have are set aside when they start."""
    partitions_count: int
    partitions_without_log_count: int
    """How many partitions have no log on any running node. They get no leader now."""
    partitions_behind_count: int
    """How many partitions had no in-sync replica on a running node. They may lack acknowledged records."""
    generation: int | None
    """The quorum's new generation. Null if the quorum had not lost its majority."""
    was_done: bool
    """True if an earlier request has already done this recovery. The counts are then unknown."""
    unknown_topics_count: int
    unknown_topics: list[UnknownTopicData]
    """The first of the topics that the metadata does not have. Their folders are set aside."""


async def _consequences(proposed: ProposedRequest) -> AsyncIterator[Consequence]:
    if not (await proposed.body(RecoveryRequest)).dry_run:
        sentence = "The changes and records that only the lost nodes have are given up. A dry run says which."
        yield loss_now(sentence, records=None)


@route(
    "POST",
    CLUSTER + "/quorum:recover",
    "recoverKraftQuorum",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.FINDS_IT_DONE,
    consequences=_consequences,
    example={"dry_run": True},
    errors={409: "the cluster needs no recovery, or `lost_node_ids` are not exactly the nodes that are down"},
)
async def recover(context: Context, body: RecoveryRequest) -> RecoveryData:
    """Recover a cluster that has lost most voters, or whose metadata is from a backup.

    Allowed only while the health report asks for it. Folders unknown to the metadata are set aside.
    """
    try:
        report = await context.node.recovery.recover(lost=body.lost_node_ids, dry_run=body.dry_run, timeout_s=TIMEOUT_S)
    except RefusedError as refused:
        if refused.code is NEEDS_OPERATOR:
            raise ApiError(409, EXISTS, refused.message) from None
        raise
    return RecoveryData(
        cluster_id=context.node.cluster_id,
        dry_run=body.dry_run,
        node_ids=list(report.node_ids),
        silent_node_ids=list(report.silent_node_ids),
        partitions_count=report.partitions_count,
        partitions_without_log_count=report.partitions_without_log_count,
        partitions_behind_count=report.partitions_behind_count,
        generation=report.generation,
        was_done=report.was_done,
        unknown_topics_count=report.unknown_topics_count,
        unknown_topics=[
            UnknownTopicData(
                topic_name=topic.topic_name, partitions_count=topic.partitions_count, size_bytes=topic.size_bytes
            )
            for topic in report.unknown_topics
        ],
    )
