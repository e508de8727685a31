"""The routes for the cluster's store: write a checkpoint, confirm moved directories, and take a store over.

No request names a URL. The node uses only the store that its own settings name.
"""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING, Annotated, Final
from uuid import UUID  # noqa: TC003 - msgspec reads the annotations

from msgspec import Meta, Struct, structs

from api.http.protocol.answers import Answer
from api.http.protocol.errors import EXISTS, RETRIABLE, ApiError
from api.http.protocol.replies import json_reply
from api.http.routing.context import context_of
from api.http.routing.declared_input import json_body_of
from api.http.routing.paths import check_cluster
from broker.access.changes import audited
from broker.errors import StoreConflictError
from metadata import bounds
from metadata.image import OPERATIONS_METADATA_VERSION, Configs
from metadata.remote.remote_state import CheckpointToken, NumberField
from metadata.versions import check_version

if TYPE_CHECKING:
    from collections.abc import Iterator

    from aiohttp import web

    from broker.remote.take_over import TakeOver

DAMAGED_TOPICS_MAX: Final = 10_000
WITHOUT_STORED_TOPIC: Final = (
    "no topic is stored, so there is no checkpoint: "
    "give a URL for a backup, or set remote.storage.enable=true for topics"
)


class CheckpointData(Answer, tag_field="kind", tag="KraftCheckpoint"):
    """A checkpoint in the cluster's store."""

    number: int
    created_ms: int
    stored_topics: list[str]
    other_topics: list[str]
    """The topics without `remote.storage.enable`. The checkpoint has their settings but not their records."""
    groups_count: int
    size_bytes: int
    stale_partitions: list[str]
    """The partitions of which the checkpoint has only a part of the committed records."""
    has_stale_groups: bool
    """True if the groups' offsets come from an earlier checkpoint.

    That happens if this checkpoint lacks records, or if a coordinator did not answer.
    """
    lacks: list[str]
    """Sentences that say what the checkpoint lacks and why. Empty if the checkpoint is complete."""


class NewestCheckpoint(Struct, forbid_unknown_fields=True):
    """The checkpoint that the cluster is to take over, with the number and token that the client read in the store."""

    checkpoint: NumberField
    token: UUID
    newest_checkpoint: NumberField | None = None
    """The number of the store's newest checkpoint, if `checkpoint` is an earlier one."""
    after_rehearsal: bool = False
    """Set it to take back a store that this cluster has owned before.

    The cluster keeps its topics as they are, and gives up what the store's last owner has written.
    """


class Adoption(NewestCheckpoint, forbid_unknown_fields=True):
    replication_factor: Annotated[int, Meta(ge=1, le=bounds.MAX_REPLICAS)] | None = None
    """The replication factor of the topics that are created. Null keeps the factor that each topic had."""
    configs: Configs = {}
    """Settings for the topics that are created."""
    damaged_topics: Annotated[
        dict[bounds.TopicNameField, bounds.TopicNameField], Meta(max_length=DAMAGED_TOPICS_MAX)
    ] = {}
    """Maps each compacted topic that can't be copied to a new name, under which it stays in the store, read-only."""
    validate_only: bool = False


class UnreadablePartition(Answer):
    """A partition whose records before `readable_offset` are neither on a disk nor in the store."""

    topic_name: str
    partition_id: int
    readable_offset: int


class AdoptionData(Answer, tag_field="kind", tag="KraftAdoption"):
    topics: list[str]
    """The adopted topics, whose records stay in the store."""
    unreadable_partitions: list[UnreadablePartition]
    """With `validate_only`, this cluster's partitions whose stored records the store's last owner has deleted."""
    is_owner: bool = False
    """True if an interrupted take-over has already made this cluster the store's owner.

    The only step left is then to open the copied topics for writes.
    """


class OwnershipData(Answer, tag_field="kind", tag="KraftStoreOwnership"):
    checkpoint: int
    """The number of the first checkpoint with this cluster's token, which makes the cluster the store's owner."""


class ConfirmationData(Answer, tag_field="kind", tag="KraftConfirmation"):
    had_moved: bool
    """True if the cluster's directories had moved. False if the cluster needed no confirmation."""


async def post_checkpoint(request: web.Request) -> web.Response:
    context = context_of(request)
    check_cluster(context, request)
    if not context.node.remote.stored_topics:
        raise ApiError(409, EXISTS, WITHOUT_STORED_TOPIC)
    with audited({"change": "write a checkpoint"}):
        written = await context.node.remote.service.checkpoints.write_now()
    return json_reply(CheckpointData(**structs.asdict(written)))


async def post_confirmation(request: web.Request) -> web.Response:
    """Confirm that a cluster with moved directories is not a copy, so that it uses its store again (R6)."""
    context = context_of(request)
    check_cluster(context, request)
    ownership = context.node.remote.service.ownership
    with audited({"change": "confirm the places of the directories"}):
        had_moved = await ownership.places.confirm()
    ownership.check_soon()
    return json_reply(ConfirmationData(had_moved=had_moved))


async def post_adoption(request: web.Request) -> web.Response:
    """Run the first step of a take-over, which enters the store's topics into the metadata without copying records."""
    wanted = await json_body_of(request, Adoption)
    change = None if wanted.validate_only else {"change": "adopt stored topics", "checkpoint": wanted.checkpoint}
    with _take_over(request, wanted) as take_over, audited(change):
        topics = await take_over.adopt(
            replication_factor=wanted.replication_factor,
            configs=wanted.configs,
            damaged=wanted.damaged_topics,
            validate_only=wanted.validate_only,
        )
        found = await take_over.find_unreadable() if wanted.validate_only else []
    unreadable = [UnreadablePartition(*partition) for partition in found]
    return json_reply(AdoptionData(topics=topics or [], unreadable_partitions=unreadable, is_owner=topics is None))


async def post_take_over(request: web.Request) -> web.Response:
    """Run the last step of a take-over, which makes this cluster the owner of the store."""
    wanted = await json_body_of(request, NewestCheckpoint)
    change = {"change": "take over the store", "checkpoint": wanted.checkpoint}
    if wanted.after_rehearsal:
        change["change"] = "take the store back after a rehearsal"
    with _take_over(request, wanted) as take_over, audited(change):
        return json_reply(OwnershipData(checkpoint=await take_over.complete()))


@contextmanager
def _take_over(request: web.Request, newest: NewestCheckpoint) -> Iterator[TakeOver]:
    """Yield the `TakeOver` for the request's checkpoint, and turn the store's errors in the block into 409 or 503."""
    from archive.store import StoreError  # noqa: PLC0415 - a cluster without a store imports nothing of it
    from broker.remote.take_over import TakeOverPlan  # noqa: PLC0415 - likewise

    context = context_of(request)
    check_cluster(context, request)
    node = context.node
    check_version(node.image, OPERATIONS_METADATA_VERSION, "a take-over")
    if not node.config.remote.url:
        message = (
            f"node {node.broker_id} has no store: start all nodes with the URL of the restore as remote.storage.url"
        )
        raise ApiError(409, EXISTS, message)
    token = CheckpointToken(number=newest.checkpoint, token=newest.token)
    plan = TakeOverPlan(token, newest.newest_checkpoint or newest.checkpoint, newest.after_rehearsal)
    try:
        yield node.remote.service.take_over(plan)
    except StoreConflictError as conflict:
        raise ApiError(409, EXISTS, conflict.message) from None
    except StoreError as error:
        raise ApiError(503, RETRIABLE, f"node {node.broker_id} can't use its store: {error}") from None
