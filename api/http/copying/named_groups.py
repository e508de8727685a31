"""The routes with which a restore or a mirror sets a group's offsets and settings, naming the group in the body.

Kafka's protocol allows every name of up to 32,767 bytes, including the empty name, and a path can't carry all of these.
The answers are empty, because the answers of the usual routes repeat the name for each offset.
"""

from aiohttp import web

from api.http.access.rights import client_rights
from api.http.groups import group_configs
from api.http.groups.group_offsets import GroupOffsetCommit, commit_wanted
from api.http.protocol.bodies import read_body
from api.http.protocol.config_changes import AlteredConfigs, alteration_of
from api.http.protocol.errors import bad_request
from api.http.protocol.replies import no_content
from api.http.routing.context import context_of
from api.http.routing.coordinating import GroupRequest, at_coordinator
from api.http.routing.declared_input import json_body_of, parse_json_body
from api.http.routing.paths import check_cluster
from api.http.shares.restore import ShareGroupRestore, restore_wanted
from metadata.access.acls import ResourceType
from wire.decoding import TEXT_BYTES_MAX


class NamedOffsetCommit(GroupOffsetCommit, kw_only=True):
    group_id: str


class NamedShareGroupRestore(ShareGroupRestore, kw_only=True):
    group_id: str


class NamedConfigChanges(AlteredConfigs, kw_only=True):
    group_id: str


async def post_commit(request: web.Request) -> web.StreamResponse:
    body = await read_body(request, context_of(request).settings)
    wanted = await parse_json_body(request, NamedOffsetCommit, body)

    async def commit(received: GroupRequest) -> web.StreamResponse:
        await commit_wanted(received, wanted)
        return no_content()

    received = named_group_request(request, wanted.group_id, body)
    return await at_coordinator(request, commit, makes_topic=True, received=received)


async def post_restore(request: web.Request) -> web.StreamResponse:
    body = await read_body(request, context_of(request).settings)
    wanted = await parse_json_body(request, NamedShareGroupRestore, body)
    if not wanted.group_id:
        raise bad_request("a share group needs a name: group_id is empty")

    async def restore(received: GroupRequest) -> web.StreamResponse:
        return await restore_wanted(received, wanted)

    received = named_group_request(request, wanted.group_id, body)
    return await at_coordinator(request, restore, makes_topic=True, received=received)


async def post_configs(request: web.Request) -> web.StreamResponse:
    check_cluster(context_of(request), request)
    wanted = await json_body_of(request, NamedConfigChanges)
    _check_group(wanted.group_id)
    return await group_configs.of_group.alter(request, wanted.group_id, alteration_of(wanted))


def named_group_request(request: web.Request, group_id: str, body: bytes) -> GroupRequest:
    """Return the `GroupRequest` for a group that the body names, after checking the name and the client's rights."""
    _check_group(group_id)
    return GroupRequest(request, context_of(request), group_id, body)


def _check_group(group_id: str) -> None:
    if (size_bytes := len(group_id.encode())) > TEXT_BYTES_MAX:
        raise bad_request(f"a group's name has at most {TEXT_BYTES_MAX} bytes, not {size_bytes}")
    client_rights().check(ResourceType.GROUP, [group_id])
