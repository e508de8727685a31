"""The routes `/state` and `/topics/-/state`, which return what a backup holds besides records, as a checkpoint.

The answer is either complete or an error. It has all groups, and every change that was acknowledged before the request.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from aiohttp import web
from msgspec.structs import replace

from api.http.access.needs import ALTER_CLUSTER, SEE_GROUPS, SEE_TOPIC_CONFIGS
from api.http.access.rights import client_rights
from api.http.protocol.errors import RETRIABLE, ApiError
from api.http.protocol.in_flight import request_bytes
from api.http.protocol.media import STORE_FILE
from api.http.protocol.replies import body_reply
from api.http.routing.context import context_of
from api.http.routing.declaration import route
from api.http.routing.overload import limit_fan_out
from api.http.routing.path_templates import CLUSTER
from broker.errors import OutcomeUnknownError
from broker.groups.all_offsets import collect_all_offsets
from broker.steps import collect, keep
from metadata.access.acls import Operation, ResourceType
from metadata.requests import BARRIER
from wire.errors import RefusedError

if TYPE_CHECKING:
    from archive.checkpoints import Checkpoint
    from archive.group_offsets import GroupOffset


@route(
    "GET",
    CLUSTER + "/state",
    "getKraftClusterState",
    wrapper=limit_fan_out,
    needs=ALTER_CLUSTER,
    answers={200: {STORE_FILE: bytes}},
)
async def get_cluster_state(request: web.Request) -> web.Response:
    """Get everything for a backup except the records, including all password verifiers."""
    return _reply(await _read_state(request))


@route(
    "GET",
    CLUSTER + "/topics/-/state",
    "getKraftTopicsState",
    wrapper=limit_fan_out,
    needs=(*SEE_TOPIC_CONFIGS, *SEE_GROUPS),
    answers={200: {STORE_FILE: bytes}},
)
async def get_topics_state(request: web.Request) -> web.Response:
    """Get the topics' settings and the groups' offsets, for a backup of some topics."""
    state = await _read_state(request)
    rights = client_rights()
    topics = await keep(lambda topic: rights.may_see(ResourceType.TOPIC, topic.name), state.topics)
    names = {topic.name for topic in topics}
    groups = await collect(
        (group_id, tuple(_without_secrets(group_id, entry) for entry in offsets if entry.topic in names))
        for group_id, offsets in state.groups.items()
        if rights.may_see(ResourceType.GROUP, group_id)
    )
    return _reply(replace(state, topics=tuple(topics), groups=dict(groups), settings={}, access=None, sections={}))


def _without_secrets(group_id: str, entry: GroupOffset) -> GroupOffset:
    """Return a group's offset without the key that seals its dead letters, unless the client may reset the group.

    With that key, a client that may write to the dead letters could make a job of any record (Q6).
    """
    if entry.queue is None or entry.queue.letters is None:
        return entry
    may = client_rights().may
    if may(Operation.READ, ResourceType.GROUP, group_id) and may(Operation.READ, ResourceType.TOPIC, entry.topic):
        return entry
    return entry.without_secrets()


async def _read_state(request: web.Request) -> Checkpoint:
    """Return a checkpoint of the cluster's current metadata and all groups' offsets. Raise 503 if a part is missing."""
    from broker.backups.cluster_state import cluster_state, offsets_in  # noqa: PLC0415 - see the package

    context = context_of(request)
    node = context.node
    try:
        await context.admin(BARRIER)
        before = node.image
        offsets = await collect_all_offsets(before, node.calls)
        # Catch up again, because before its commit a group may have written results to a newly created topic (R5).
        await context.admin(BARRIER)
    except (RefusedError, OutcomeUnknownError) as error:
        raise ApiError(503, RETRIABLE, error.message) from None
    image = node.image
    control = node.authorizer.control
    offsets = await offsets_in(image, offsets, before.topic_ids)
    return await cluster_state(
        image, offsets, topic_defaults=node.topic_defaults, control=control, now_ms=node.clock.wall_ms()
    )


def _reply(state: Checkpoint) -> web.Response:
    from archive.checkpoints import encode_checkpoint  # noqa: PLC0415 - see the package

    data = encode_checkpoint(state)
    request_bytes().reserve_answer(len(data))
    return body_reply(data, content_type=STORE_FILE)
