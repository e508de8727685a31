"""The routes with which a restore or a mirror sets a group's offsets and settings, naming the group in the body.

Kafka's protocol allows every name of up to 32,767 bytes, including the empty name, and a path can't carry all of these.
The answers are empty, because the answers of the usual routes repeat the name for each offset.
"""

from collections.abc import AsyncIterator

from aiohttp import web
from msgspec import structs

from api.http.access.needs import (
    CREATE_DEAD_LETTERS,
    NAME_DEAD_LETTERS,
    READ_IN_NAMED_GROUP,
    NamedIn,
    on_cluster,
    on_group,
)
from api.http.access.rights import client_rights
from api.http.forwarding.coordinating import GroupRequest, at_coordinator
from api.http.groups import group_configs
from api.http.groups.group_offsets import COMMIT_CONSEQUENCES, GroupOffsetCommit, commit_wanted
from api.http.protocol.bodies import read_body
from api.http.protocol.config_changes import AlteredConfigs, alteration_of
from api.http.protocol.errors import bad_request
from api.http.protocol.replies import no_content
from api.http.routing.consequences import (
    Proposal,
    ProposedRequest,
    require_insight,
)
from api.http.routing.context import Context, context_of
from api.http.routing.declaration import route
from api.http.routing.declared_input import parse_json_body
from api.http.routing.path_templates import CLUSTER
from api.http.routing.route import SecondCopy
from api.http.shares.restore import RESTORE_CONSEQUENCES, ShareGroupRestore, restore_wanted
from metadata.access.acls import CLUSTER_NAME, Operation, ResourceType
from wire.decoding import TEXT_BYTES_MAX


class NamedOffsetCommit(GroupOffsetCommit, kw_only=True):
    group_id: str


class NamedShareGroupRestore(ShareGroupRestore, kw_only=True):
    group_id: str


class NamedConfigChanges(AlteredConfigs, kw_only=True):
    group_id: str
    allow_any_prefix: bool = False
    """For a restore: accept a dead-letter topic with any prefix. It needs `ALTER_CONFIGS` on the cluster."""


@route(
    "POST",
    CLUSTER + "/consumer-groups:commit",
    "commitKraftNamedGroupOffsets",
    needs=READ_IN_NAMED_GROUP,
    second_copy=SecondCopy.HARMLESS,
    consequences=COMMIT_CONSEQUENCES,
    body=NamedOffsetCommit,
    example={"group_id": "restored-billing", "offsets": [{"topic_name": "orders", "partition_id": 0, "offset": 0}]},
    answers={204: None},
    errors={409: "the group has members: stop its consumers first"},
)
async def post_commit(request: web.Request, context: Context) -> web.StreamResponse:
    """Like `offsets:commit`, but the body names the group, so the name may be empty or very long."""
    body = await read_body(request, context.settings)
    wanted = await parse_json_body(request, NamedOffsetCommit, body)

    async def commit(received: GroupRequest) -> web.StreamResponse:
        await commit_wanted(received, wanted)
        return no_content()

    received = named_group_request(request, wanted.group_id, body)
    return await at_coordinator(request, commit, makes_topic=True, received=received)


@route(
    "POST",
    CLUSTER + "/share-groups:restore",
    "restoreKraftNamedShareGroup",
    needs=READ_IN_NAMED_GROUP,
    second_copy=SecondCopy.HARMLESS,
    consequences=RESTORE_CONSEQUENCES,
    body=NamedShareGroupRestore,
    example={
        "group_id": "restored-senders",
        "partitions": [{"topic_name": "orders", "partition_id": 0, "next_offset": 0}],
    },
    answers={204: None},
    errors={409: "the group has workers"},
)
async def post_restore(request: web.Request, context: Context) -> web.StreamResponse:
    """Like `offsets:restore`, but the body names the share group, so the name may be very long."""
    body = await read_body(request, context.settings)
    wanted = await parse_json_body(request, NamedShareGroupRestore, body)
    if not wanted.group_id:
        raise bad_request("a share group needs a name: group_id is empty")

    async def restore(received: GroupRequest) -> web.StreamResponse:
        await restore_wanted(received, wanted)
        return no_content()

    received = named_group_request(request, wanted.group_id, body)
    return await at_coordinator(request, restore, makes_topic=True, received=received)


async def _config_consequences(proposed: ProposedRequest) -> AsyncIterator[Proposal]:
    body = await proposed.body(NamedConfigChanges)
    require_insight(on_group(Operation.ALTER_CONFIGS), body.group_id)
    if not body.validate_only:
        yield group_configs.group_proposal(proposed.node, body.group_id, alteration_of(body).changes)


@route(
    "POST",
    CLUSTER + "/group-configs:alter",
    "updateKraftNamedGroupConfigs",
    needs=(on_group(Operation.ALTER_CONFIGS, NamedIn.BODY), NAME_DEAD_LETTERS, CREATE_DEAD_LETTERS),
    second_copy=SecondCopy.HARMLESS,
    consequences=_config_consequences,
    example={"group_id": "billing", "data": [{"name": "consumer.session.timeout.ms", "value": "10000"}]},
)
async def post_configs(context: Context, body: NamedConfigChanges) -> None:
    """Like `configs:alter`, but the body names the group, so the name may be very long."""
    _check_group(body.group_id)
    wanted = group_configs.of_group.admin_request(context.node, body.group_id, alteration_of(body))
    if body.allow_any_prefix:
        client_rights().require(on_cluster(Operation.ALTER_CONFIGS), CLUSTER_NAME)  # who may also change the prefix
        wanted = structs.replace(wanted, allows_any_prefix=True)
    await context.admin(wanted)


def named_group_request(request: web.Request, group_id: str, body: bytes) -> GroupRequest:
    """Return the `GroupRequest` for a group that the body names, after checking the name and the client's rights."""
    _check_group(group_id)
    return GroupRequest(request, context_of(request), group_id, body)


def _check_group(group_id: str) -> None:
    if (size_bytes := len(group_id.encode())) > TEXT_BYTES_MAX:
        raise bad_request(f"a group's name has at most {TEXT_BYTES_MAX} bytes, not {size_bytes}")
    client_rights().check(ResourceType.GROUP, [group_id])
