"""The route `/group-offsets:copy`, which gives a group the offsets that it has at a mirror's source (M4).

The answer names the offsets that the group keeps instead. The group's name is in the body, because a path can't carry
every name. `broker/groups/mirrored_offsets.py` has the rules.
"""

from typing import Annotated

from aiohttp import web
from msgspec import Meta, Struct

from api.http.access.needs import READ_IN_NAMED_GROUP
from api.http.backups.named_groups import named_group_request
from api.http.forwarding.coordinating import GroupRequest, at_coordinator
from api.http.groups.group_offsets import (
    COMMIT_CONSEQUENCES,
    OFFSETS_MAX,
    OffsetField,
    check_offsets,
    commit_forward,
    topic_by_name,
)
from api.http.protocol.bodies import read_body
from api.http.protocol.errors import bad_request
from api.http.protocol.fields import PartitionField
from api.http.protocol.group_errors import share_errors
from api.http.protocol.replies import json_reply
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.declared_input import parse_json_body
from api.http.routing.path_templates import CLUSTER
from api.http.routing.route import SecondCopy
from broker.access.audit import REQUESTER
from broker.groups.mirrored_offsets import PresentOffset, takes_copy
from broker.groups.offsets import CommittedOffset, TopicPartition
from broker.groups.share.state import SharedPartition


class OffsetCopy(Struct, forbid_unknown_fields=True):
    topic_name: str
    partition_id: PartitionField
    offset: OffsetField
    """The next offset to read. For a share group, the first offset that is not finished."""
    metadata: str = ""
    is_guess: bool = False
    """If true, the offset is used only if the group has no offset in this partition yet."""


class GroupOffsetsCopy(Struct, forbid_unknown_fields=True):
    group_id: str
    offsets: Annotated[list[OffsetCopy], Meta(min_length=1, max_length=OFFSETS_MAX)]
    is_share: bool = False


class KeptOffset(Struct):
    topic_name: str
    partition_id: int
    offset: int
    is_own: bool
    """True if a consumer, a worker or an operator has set the offset in this cluster. False for an earlier copy."""


class KeptOffsets(Struct):
    kept: list[KeptOffset]
    """The group's offsets that differ from those in the request, or that were set in this cluster."""


@route(
    "POST",
    CLUSTER + "/group-offsets:copy",
    "copyKraftGroupOffsets",
    needs=READ_IN_NAMED_GROUP,
    second_copy=SecondCopy.HARMLESS,
    consequences=COMMIT_CONSEQUENCES,
    body=GroupOffsetsCopy,
    example={"group_id": "restored-billing", "offsets": [{"topic_name": "orders", "partition_id": 0, "offset": 0}]},
    answers={200: KeptOffsets},
    errors={409: "the group has members or workers, or is of the other kind"},
)
async def post_copy(request: web.Request, context: Context) -> web.StreamResponse:
    """Copy offsets from a mirror's source, except where the group is ahead or has set its own."""
    body = await read_body(request, context.settings)
    wanted = await parse_json_body(request, GroupOffsetsCopy, body)
    received = named_group_request(request, wanted.group_id, body)
    if wanted.is_share and not wanted.group_id:
        raise bad_request("a share group needs a name: group_id is empty")

    async def copy(received: GroupRequest) -> web.StreamResponse:
        offsets = await check_offsets(
            received,
            (
                (row.topic_name, row.partition_id, CommittedOffset(row.offset, -1, row.metadata))
                for row in wanted.offsets
            ),
        )
        guesses = {TopicPartition(row.topic_name, row.partition_id) for row in wanted.offsets if row.is_guess}
        present = await (_copy_starts if wanted.is_share else _copy_commits)(received, offsets, guesses)
        kept = [
            KeptOffset(*partition, *here)
            for partition, here in present.items()
            if here.is_own or here.offset != offsets[partition].offset
        ]
        return json_reply(KeptOffsets(kept))

    return await at_coordinator(request, copy, makes_topic=True, received=received)


async def _copy_commits(
    received: GroupRequest, offsets: dict[TopicPartition, CommittedOffset], guesses: set[TopicPartition]
) -> dict[TopicPartition, PresentOffset]:
    """Commit the copied offsets that a consumer group accepts, and return its offsets that were not replaced."""
    kept = {}

    def replaces(partition: TopicPartition, old: CommittedOffset) -> bool:
        present = PresentOffset(old.offset, old.is_own)
        if takes_copy(present, offsets[partition].offset, is_guess=partition in guesses):
            return True
        kept[partition] = present
        return False

    await commit_forward(received, offsets, replaces)
    return kept


async def _copy_starts(
    received: GroupRequest, offsets: dict[TopicPartition, CommittedOffset], guesses: set[TopicPartition]
) -> dict[TopicPartition, PresentOffset]:
    """Move a share group to the copied offsets that it accepts, and return its resulting offsets."""
    context = received.context
    topic_ids = {name: topic_by_name(context, name).topic_id for name in {partition.topic for partition in offsets}}
    named = {SharedPartition(topic_ids[partition.topic], partition.partition): partition for partition in offsets}
    with share_errors(received.group_id, creates=True):
        present = await context.node.shares.coordinator.copy_starts(
            received.group_id,
            {shared: offsets[partition].offset for shared, partition in named.items()},
            {shared for shared, partition in named.items() if partition in guesses},
            REQUESTER.get(),
        )
    return {named[shared]: here for shared, here in present.items()}
