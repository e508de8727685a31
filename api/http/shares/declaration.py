"""`PUT Q`: creates a queue before its first worker, and gives it the settings that an application declares."""

from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Annotated, Final, Literal

from aiohttp import web
from msgspec import UNSET, Meta, Struct, UnsetType

from api.http.access.needs import CREATE_DEAD_LETTERS, NAME_DEAD_LETTERS, READ_IN_GROUP, on_group
from api.http.access.rights import client_rights
from api.http.forwarding.coordinating import group_of
from api.http.groups.group_configs import group_proposal, of_group
from api.http.protocol.answers import Answer
from api.http.protocol.config_changes import Alteration
from api.http.protocol.config_values import MAX_VALUE_CHARACTERS
from api.http.protocol.errors import RETRIABLE, ApiError, from_refusal
from api.http.routing.consequences import (
    Proposal,
    ProposedRequest,
    require_insight,
)
from api.http.routing.context import Context, context_of
from api.http.routing.declaration import route
from api.http.routing.path_templates import A_SHARE_GROUP, SHARE_GROUP
from api.http.routing.paths import topic_by_name_soon
from api.http.routing.route import SecondCopy
from api.http.shares.acquire import ENLISTING_S
from api.http.shares.enlistment import check_group_type, enlist, make_dead_letter_topic
from api.http.shares.lost_requests import TOPICS_MAX
from broker.errors import OutcomeUnknownError
from metadata.access.acls import Operation, ResourceType
from metadata.bounds import MAX_CONFIGS
from metadata.group_configs import SHARE_DECLARED, follow_declaration, validate
from metadata.image import Topic
from metadata.requests import ConfigChange
from wire.errors import ErrorCode, RefusedError

_CHANGE_SETTINGS: Final = on_group(Operation.ALTER_CONFIGS)


class QueueDeclaration(Struct, forbid_unknown_fields=True, omit_defaults=True):
    topics: Annotated[list[str], Meta(min_length=1, max_length=TOPICS_MAX)]
    """The topics from which the queue takes jobs, besides those that it has already."""
    configs: Annotated[
        dict[str, Annotated[str, Meta(max_length=MAX_VALUE_CHARACTERS)]], Meta(max_length=MAX_CONFIGS)
    ] = {}
    """The group settings to set, unless the group has its own value."""
    overwrite: bool | Literal["declared"] = False
    """Whether `configs` also replaces the group's own values.

    With `declared`, it replaces or deletes only the values that are still as the last
    such request has named them.
    """


class DeclaredQueue(Answer):
    kept_configs: dict[str, str]
    """The group's own values that differ from `configs`, and were not replaced."""
    kept_defaults: list[str] | UnsetType = UNSET
    """The names in `configs` that were not set because someone has deleted their declared value, if there are any."""


def _changes_of(
    own: Mapping[str, str], wanted: Mapping[str, str], *, overwrite: bool | Literal["declared"]
) -> tuple[ConfigChange, ...]:
    if overwrite == "declared":
        return tuple(ConfigChange(name=name, value=value) for name, value in follow_declaration(own, wanted).items())
    names = (name for name in wanted if name not in own or (overwrite and own[name] != wanted[name]))
    return tuple(ConfigChange(name=name, value=wanted[name]) for name in names)


async def _consequences(proposed: ProposedRequest) -> AsyncIterator[Proposal]:
    body = await proposed.body(QueueDeclaration)
    group_id = proposed.parameters["group"]
    wanted = {name: validate(name, text) for name, text in body.configs.items()}
    if changes := _changes_of(proposed.node.image.group_configs.get(group_id, {}), wanted, overwrite=body.overwrite):
        require_insight(_CHANGE_SETTINGS, group_id)
        yield group_proposal(proposed.node, group_id, changes)


@route(
    "PUT",
    SHARE_GROUP,
    "declareKraftShareGroup",
    needs=(*READ_IN_GROUP, CREATE_DEAD_LETTERS, NAME_DEAD_LETTERS),
    second_copy=SecondCopy.HARMLESS,
    consequences=_consequences,
    example={"topics": ["orders"]},
    path_values=A_SHARE_GROUP,
    errors={409: "a group of another type has the name, or `dlq.GROUP` exists and takes no dead letters"},
)
async def put_queue(request: web.Request, context: Context, body: QueueDeclaration) -> DeclaredQueue:
    """Declare a queue with its topics and settings.

    A new queue gets the presets and its dead-letter queue, as at its first acquire. The request needs `ALTER_CONFIGS`
    on the group only if it changes a setting. After a failure the settings may be changed already, and a retry is safe.
    """
    client_rights().check(ResourceType.TOPIC, body.topics)
    wanted = {name: validate(name, text) for name, text in body.configs.items()}
    topics = [await topic_by_name_soon(context, name) for name in dict.fromkeys(body.topics)]
    budget = context.retry_budget()
    budget.wait_s = max(budget.wait_s, ENLISTING_S)
    while True:
        try:
            return await _declare(request, topics, wanted, overwrite=body.overwrite)
        except OutcomeUnknownError:
            if budget.is_spent:
                raise
        except RefusedError as refused:
            if refused.code is not ErrorCode.UNKNOWN_TOPIC_ID and from_refusal(refused).status != 503:
                raise
            if budget.is_spent:
                raise ApiError(503, RETRIABLE, refused.message) from None
        await budget.pause()


async def _declare(
    request: web.Request, topics: Sequence[Topic], wanted: Mapping[str, str], *, overwrite: bool | Literal["declared"]
) -> DeclaredQueue:
    """Change the settings and then set up the group, because they decide its start and its dead-letter queue."""
    context = context_of(request)
    group_id = group_of(request)

    def changes() -> tuple[ConfigChange, ...]:
        found = _changes_of(context.node.image.group_configs.get(group_id, {}), wanted, overwrite=overwrite)
        only_remembers = overwrite == "declared" and [change.name for change in found] == [SHARE_DECLARED]
        if only_remembers and not client_rights().may(Operation.ALTER_CONFIGS, ResourceType.GROUP, group_id):
            return ()  # an operator has made the changes for this client
        return found

    if unchecked := changes():
        client_rights().require(_CHANGE_SETTINGS, group_id)
        await check_group_type(context, group_id, topics)
        # The trial brings this node up to date, so that it knows a value that an operator has set at another node.
        await of_group.apply(request, group_id, Alteration(unchecked, validate_only=True))
        if needed := changes():
            await of_group.apply(request, group_id, Alteration(needed))
    if await enlist(context, group_id, topics):
        await make_dead_letter_topic(context, group_id)  # it may have been deleted since the group got its presets
    own = context.node.image.group_configs.get(group_id, {})
    return DeclaredQueue(
        kept_configs={name: own[name] for name, value in wanted.items() if own.get(name, value) != value},
        kept_defaults=[name for name in wanted if name not in own] or UNSET,
    )
