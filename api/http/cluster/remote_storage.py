"""The routes for the cluster's store: write a checkpoint, confirm moved directories, and take a store over.

No request names a URL. The node uses only the store that its own settings name.
"""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING, Annotated, Final
from uuid import UUID  # noqa: TC003 - msgspec reads the annotations

from aiohttp import web
from msgspec import Meta, Struct, structs

from api.http.access.needs import ALTER_CLUSTER
from api.http.protocol.answers import Answer
from api.http.protocol.errors import EXISTS, RETRIABLE, ApiError
from api.http.routing.consequences import (
    NO_CONSEQUENCES,
    always,
    loss_later,
)
from api.http.routing.context import Context, context_of
from api.http.routing.declaration import route
from api.http.routing.path_templates import CLUSTER
from api.http.routing.route import SecondCopy
from broker.access.changes import audited
from broker.errors import StoreConflictError
from metadata import bounds
from metadata.image import Configs  # noqa: TC001 - msgspec reads the annotation at run time
from metadata.remote.remote_state import CheckpointToken, NumberField

if TYPE_CHECKING:
    from collections.abc import Iterator

    from broker.remote.take_over import TakeOver

DAMAGED_TOPICS_MAX: Final = 10_000
WITHOUT_TIERED_TOPIC: Final = (
    "no topic is tiered, so there is no checkpoint: "
    "give a URL for a backup, or set remote.storage.enable=true for topics"
)
_NEWEST: Final = {"checkpoint": 12, "token": "0b0c7a3e-5d0e-4f55-9d3f-3f1c1d2b7a10"}
_CONFLICT: Final = (
    "the node's remote storage is missing, is another one, has a newer checkpoint, or is this cluster's own"
)


class CheckpointData(Answer, tag_field="kind", tag="KraftCheckpoint"):
    """A checkpoint in the cluster's remote storage."""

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

    That happens if this checkpoint lacks records, or if a coordinator did not respond.
    """
    lacks: list[str]
    """Sentences that say what the checkpoint lacks and why. Empty if the checkpoint is complete."""


class NewestCheckpoint(Struct, forbid_unknown_fields=True):
    """The checkpoint to take over, with the number and token that the client read in remote storage."""

    checkpoint: NumberField
    token: UUID
    newest_checkpoint: NumberField | None = None
    """The number of the newest checkpoint in remote storage, if `checkpoint` is an earlier one."""
    after_rehearsal: bool = False
    """Set it to take back remote storage that this cluster has owned before.

    The cluster keeps its topics as they are, and discards what the last owner has written there.
    """


class Adoption(NewestCheckpoint, forbid_unknown_fields=True):
    replication_factor: Annotated[int, Meta(ge=1, le=bounds.MAX_REPLICAS)] | None = None
    """The replication factor of the topics that are created. Null keeps the factor that each topic had."""
    configs: Configs = {}
    """Settings for the topics that are created."""
    damaged_topics: Annotated[
        dict[bounds.TopicNameField, bounds.TopicNameField], Meta(max_length=DAMAGED_TOPICS_MAX)
    ] = {}
    """Maps each compacted topic that can't be copied to a new name, under which it is a read-only tiered topic."""
    validate_only: bool = False


class UnreadablePartition(Answer):
    """A partition whose records before `readable_offset` are neither on a disk nor in remote storage."""

    topic_name: str
    partition_id: int
    readable_offset: int


class AdoptionData(Answer, tag_field="kind", tag="KraftAdoption"):
    topics: list[str]
    """The adopted topics, whose records stay in remote storage."""
    unreadable_partitions: list[UnreadablePartition]
    """With `validate_only`, this cluster's partitions whose records the last owner has deleted from remote storage."""
    is_owner: bool = False
    """True if an interrupted take-over has already made this cluster the owner of the remote storage.

    The only step left is then to open the copied topics for writes.
    """


class OwnershipData(Answer, tag_field="kind", tag="KraftStoreOwnership"):
    checkpoint: int
    """The number of the first checkpoint with this cluster's token, which makes it the owner of the remote storage."""


class ConfirmationData(Answer, tag_field="kind", tag="KraftConfirmation"):
    had_moved: bool
    """True if the cluster's directories had moved. False if the cluster needed no confirmation."""


@route(
    "POST",
    CLUSTER + "/remote-storage/checkpoints",
    "createKraftCheckpoint",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.HARMLESS,
    consequences=NO_CONSEQUENCES,
    errors={409: "no topic is tiered"},
)
async def post_checkpoint(context: Context) -> CheckpointData:
    """Write a checkpoint to remote storage now.

    The checkpoint covers every committed record of the tiered topics, except in `stale_partitions`.
    """
    if not context.node.remote.remote_topic_ids:
        raise ApiError(409, EXISTS, WITHOUT_TIERED_TOPIC)
    with audited({"change": "write a checkpoint"}):
        written = await context.node.remote.service.checkpoints.write_now()
    return CheckpointData(**structs.asdict(written))


@route(
    "POST",
    CLUSTER + "/remote-storage:confirm",
    "confirmKraftPlaces",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.HARMLESS,
    consequences=always(
        loss_later("If this cluster is a copy whose original may run again, it will delete the original's records.")
    ),
)
async def post_confirmation(context: Context) -> ConfirmationData:
    """Confirm that a cluster with moved directories is not a copy, so that it uses remote storage again.

    Same as `kraft cluster confirm`. If you confirm a copy, it can delete the original's records.
    """
    # Until this confirmation, the cluster stays away from its store (R6).
    ownership = context.node.remote.service.ownership
    with audited({"change": "confirm the places of the directories"}):
        had_moved = await ownership.locations.confirm()
    ownership.check_soon()
    return ConfirmationData(had_moved=had_moved)


@route(
    "POST",
    CLUSTER + "/remote-storage:adopt",
    "adoptKraftStoredTopics",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.HARMLESS,
    consequences=NO_CONSEQUENCES,
    example=_NEWEST | {"validate_only": True},
    errors={409: f"{_CONFLICT}; or another topic has one of the names"},
)
async def post_adoption(request: web.Request, body: Adoption) -> AdoptionData:
    """Create the uncompacted topics of a lost cluster from its remote storage, without copying records.

    The first step of `kraft restore --take-over`. It changes nothing in remote storage.
    """
    change = None if body.validate_only else {"change": "adopt stored topics", "checkpoint": body.checkpoint}
    with _take_over(request, body) as take_over, audited(change):
        topics = await take_over.adopt(
            replication_factor=body.replication_factor,
            configs=body.configs,
            damaged=body.damaged_topics,
            validate_only=body.validate_only,
        )
        found = await take_over.find_unreadable() if body.validate_only else []
    unreadable = [UnreadablePartition(*partition) for partition in found]
    return AdoptionData(topics=topics or [], unreadable_partitions=unreadable, is_owner=topics is None)


@route(
    "POST",
    CLUSTER + "/remote-storage:take-over",
    "takeOverKraftStore",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.HARMLESS,
    consequences=always(loss_later("If the former owner still runs elsewhere, it loses its remote storage.")),
    example=_NEWEST,
    errors={409: f"{_CONFLICT}; or a tiered topic is not restored yet"},
)
async def post_take_over(request: web.Request, body: NewestCheckpoint) -> OwnershipData:
    """Make this cluster the owner of a lost cluster's remote storage.

    The last step of `kraft restore --take-over`. From then on this cluster writes and deletes there.
    """
    change = {"change": "take over the remote storage", "checkpoint": body.checkpoint}
    if body.after_rehearsal:
        change["change"] = "take the remote storage back after a rehearsal"
    with _take_over(request, body) as take_over, audited(change):
        return OwnershipData(checkpoint=await take_over.complete())


@contextmanager
def _take_over(request: web.Request, newest: NewestCheckpoint) -> Iterator[TakeOver]:
    """Yield the `TakeOver` for the request's checkpoint, and turn the store's errors in the block into 409 or 503."""
    from archive.store import StoreError  # noqa: PLC0415 - a cluster without a store imports nothing of it
    from broker.remote.take_over import TakeOverPlan  # noqa: PLC0415 - likewise

    context = context_of(request)
    node = context.node
    if not node.config.remote.url:
        message = (
            f"node {node.broker_id} has no remote storage: start all nodes with the URL of the restore as "
            "remote.storage.url"
        )
        raise ApiError(409, EXISTS, message)
    token = CheckpointToken(number=newest.checkpoint, token=newest.token)
    plan = TakeOverPlan(token, newest.newest_checkpoint or newest.checkpoint, newest.after_rehearsal)
    try:
        yield node.remote.service.take_over(plan)
    except StoreConflictError as conflict:
        raise ApiError(409, EXISTS, conflict.message) from None
    except StoreError as error:
        raise ApiError(503, RETRIABLE, f"node {node.broker_id} can't use its remote storage: {error}") from None
