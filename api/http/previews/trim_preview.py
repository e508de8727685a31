"""The route `POST /trim-preview`, a short form of `changes:preview` for trims and deletions."""

import asyncio
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Struct

from api.http.access.needs import NamedIn, on_group, on_topic
from api.http.access.rights import client_rights
from api.http.previews.judge import judge
from api.http.protocol.answers import Answer
from api.http.protocol.errors import bad_request
from api.http.routing.consequences import (
    NO_CONSEQUENCES,
    Emptying,
    GroupDeletion,
    Proposal,
    Trimming,
)
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import CLUSTER
from api.http.routing.paths import topic_by_name_soon
from api.http.routing.route import SecondCopy
from broker.steps import Pace
from metadata.access.acls import Operation, ResourceType
from metadata.integers import MAX_INT32, MAX_INT64

NAMED_MAX: Final = 10_000


class PlannedTrim(Struct, forbid_unknown_fields=True):
    topic_name: str
    partition_id: Annotated[int, Meta(ge=0, le=MAX_INT32)]
    before_offset: Annotated[int, Meta(ge=0, le=MAX_INT64)]
    """The first offset to keep."""


class PlannedTrims(Struct, forbid_unknown_fields=True):
    topics: Annotated[list[str], Meta(max_length=NAMED_MAX)] = []
    """The topics that would lose all their records."""
    partitions: Annotated[list[PlannedTrim], Meta(max_length=NAMED_MAX)] = []
    """The partitions that would lose their oldest records."""
    deletes_topics: bool = False
    """Whether the `topics` themselves would be deleted, with their schedules."""
    queues: Annotated[list[str], Meta(max_length=NAMED_MAX)] = []
    """The groups that would be deleted. Those that are no queues are ignored."""


class JobLosses(Answer):
    """The unfinished jobs that would be deleted, in the queues that the client may describe."""

    lost_jobs_count: int = 0
    """At most how many unfinished jobs the counted queues would lose."""
    is_complete: bool = True
    """False if more jobs may be lost, because a coordinator or a leader has not responded in time."""
    warning: str | None = None
    """The queues that would lose the most jobs, and what was not counted, in words. Null if there is nothing to say."""
    sentences: list[str] = msgspec.field(default_factory=list)
    """All that would be lost, in words: the records, the schedules, the `warning`, and the progress of the queues."""


@route(
    "POST",
    CLUSTER + "/trim-preview",
    "previewKraftTrim",
    needs=(on_topic(Operation.DESCRIBE, NamedIn.BODY), on_group(Operation.DESCRIBE, NamedIn.ANSWER)),
    second_copy=SecondCopy.HARMLESS,
    consequences=NO_CONSEQUENCES,
    only_reads=True,
    example={"topics": ["orders"]},
)
async def preview_trim(context: Context, body: PlannedTrims) -> JobLosses:
    """Say what a trim, or the deletion of topics or queues, would destroy."""
    pace = Pace()
    topics = {}
    for name in dict.fromkeys([*body.topics, *(trim.topic_name for trim in body.partitions)]):
        client_rights().check(ResourceType.TOPIC, [name])
        topics[name] = await topic_by_name_soon(context, name)
        await pace.pause_if_due()
    emptied = dict.fromkeys(body.topics)
    proposals: list[Proposal] = [Emptying(topics[name], body.deletes_topics) for name in emptied]
    for trim in body.partitions:
        if trim.partition_id >= len(topics[trim.topic_name].partitions):
            raise bad_request(f"topic {trim.topic_name} has no partition {trim.partition_id}: leave it out")
        if trim.topic_name not in emptied:
            proposals.append(Trimming(topics[trim.topic_name], trim.partition_id, trim.before_offset))
        await pace.pause_if_due()
    of_records, of_groups = await asyncio.gather(
        judge(context.node, proposals), judge(context.node, map(GroupDeletion, body.queues))
    )
    of_jobs = [each for each in of_records if "unfinished_jobs" in each.counts]
    of_queues = [each for each in of_groups if "unread_records" not in each.counts]
    counts = [each.counts["unfinished_jobs"] for each in of_jobs]
    return JobLosses(
        lost_jobs_count=sum(filter(None, counts)),
        is_complete=None not in counts,
        warning=" ".join(each.sentence for each in of_jobs) or None,
        sentences=[each.sentence for each in (*of_records, *of_queues)],
    )
