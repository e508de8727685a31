"""The routes that count the pending schedules of each owner, and give schedules a new owner.

Coordinators keep no owners in memory. So both routes go through the coordinators' logs as a backup does, a few parts in
each request, and their answers say where the next request goes on.
"""

import re
from collections import defaultdict
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Annotated, Final

from aiohttp import web
from msgspec import Meta, Struct

from api.http.access.needs import ALTER_CLUSTER, DESCRIBE_CLUSTER, SEE_TOPICS
from api.http.access.rights import client_rights
from api.http.protocol.answers import Answer, Listing
from api.http.protocol.errors import bad_request
from api.http.protocol.long_lists import ListReply
from api.http.protocol.query import AnyText, Query
from api.http.routing.consequences import (
    NO_CONSEQUENCES,
)
from api.http.routing.context import Context, context_of
from api.http.routing.declaration import route
from api.http.routing.overload import limit_fan_out
from api.http.routing.path_templates import CLUSTER
from api.http.routing.resources import Links, next_path
from api.http.routing.route import SecondCopy
from api.http.schedules.views import LONG_PAGE_BYTES, client_of
from archive.schedule_pages import unpack_schedules
from archive.schedules import Schedule
from broker.access.changes import audited
from broker.access.identity import Identity
from broker.errors import OutcomeUnknownError
from broker.steps import Pace, collect, in_thread_if
from metadata.access.acls import Operation, ResourceType
from metadata.image import Topic
from metadata.topic_names import SCHEDULE_SHARDS
from wire.errors import RefusedError

PARTS_MAX: Final = 2 * SCHEDULE_SHARDS
"""How many parts of the logs one request reads. A cluster with few schedules needs only one request."""
IDS_MAX: Final = 3


class OwnedSchedules(Answer):
    """Some pending schedules of one owner in one topic. A later page may count more of the same owner and topic."""

    topic_name: str
    owner: str
    may_write: bool
    """Whether the ACLs let the owner write these records. It does not depend on whether the ACLs are enforced."""
    pending_count: int
    ids: list[str]
    """The ids of up to three of these schedules."""


class ScheduleOwnerList(Listing, tag="KraftScheduleOwnerList"):
    data: list[OwnedSchedules]


class OwnerQuery(Query):
    after: AnyText = ""
    """Where the page begins, from the link `metadata.next` of the previous page."""


class ScheduleTransfer(Struct, forbid_unknown_fields=True):
    owner: str
    """The principal whose schedules are meant, such as `User:ANONYMOUS`."""
    new_owner: Annotated[str, Meta(max_length=1_024)]
    """The principal with whose permissions the records are written from now on, such as `User:shop`."""
    topic_name: str | None = None
    """Transfer only the schedules of this topic."""
    after: str = ""
    """Where to continue, from the previous response."""


class TransferredSchedules(Answer):
    transferred_count: int
    after: str | None
    """Null if all schedules were looked at. Otherwise send the request again, with this value."""


@route(
    "GET",
    CLUSTER + "/schedule-owners",
    "listKraftScheduleOwners",
    wrapper=limit_fan_out,
    needs=(*DESCRIBE_CLUSTER, *SEE_TOPICS),
)
async def list_owners(request: web.Request, context: Context, query: OwnerQuery) -> ListReply[ScheduleOwnerList]:
    """Count the pending schedules by owner and topic, and say whether each owner may write them."""
    authorizer = context.node.authorizer
    rights = client_rights()
    ids: defaultdict[tuple[str, str, bool], list[str]] = defaultdict(list)

    async def count(topic: Topic, schedules: list[Schedule]) -> None:
        if rights.may_see(ResourceType.TOPIC, topic.name):
            may_write = {
                owner: authorizer.decide(Identity(*owner), Operation.WRITE, ResourceType.TOPIC, topic.name).is_allowed
                for owner in {schedule.owner for schedule in schedules}
            }
            for schedule in schedules:
                ids[topic.name, schedule.owner[0], may_write[schedule.owner]].append(schedule.schedule_id)

    after = await _visit_schedules(request, query.after, count)
    path = "/schedule-owners"
    rows = await collect(
        OwnedSchedules(topic_name=name, owner=owner, may_write=may_write, pending_count=len(some), ids=some[:IDS_MAX])
        for (name, owner, may_write), some in sorted(ids.items())
    )
    following = None if after is None else next_path(path, request, after)
    return await Links(request).reply(ScheduleOwnerList, path, rows, following=following)


@route(
    "POST",
    CLUSTER + "/schedules:transfer",
    "transferKraftSchedules",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.HARMLESS,
    consequences=NO_CONSEQUENCES,
    example={"owner": "User:ANONYMOUS", "new_owner": "User:shop"},
)
async def transfer_schedules(request: web.Request, body: ScheduleTransfer) -> TransferredSchedules:
    """Transfer the pending schedules of one user to another user.

    The schedules keep their times and records, and the address by which ACLs for one host judge them.
    """
    counts = list[int]()
    for principal in (body.owner, body.new_owner):
        if not principal.startswith("User:") or principal in ("User:", "User:*") or not principal.isprintable():
            raise bad_request(f"{principal[:100]!r} can't own schedules: name one user, such as 'User:shop'")
    if body.owner == body.new_owner:
        raise bad_request("owner and new_owner are the same user: name the user who is to get the schedules")

    async def transfer(topic: Topic, schedules: list[Schedule]) -> None:
        owned = [schedule for schedule in schedules if schedule.owner[0] == body.owner]
        if owned and body.topic_name in (None, topic.name):
            change = {"topic": topic.name, "count": len(owned), "owner": body.owner, "new_owner": body.new_owner}
            with audited({"change": "transfer schedules", **change}):
                counts.append(await client_of(request).transfer(topic, owned, body.owner, body.new_owner))

    try:
        after = await _visit_schedules(request, body.after, transfer)
    except RefusedError as refused:
        if any(counts):  # a refusal would say that nothing has changed (S15)
            raise OutcomeUnknownError(refused.code, f"only some schedules are transferred: {refused.message}") from None
        raise
    return TransferredSchedules(transferred_count=sum(counts), after=after)


async def _visit_schedules(
    request: web.Request, after: str, visit: Callable[[Topic, list[Schedule]], Awaitable[None]]
) -> str | None:
    """Pass the next pending schedules to `visit`. Return the position after them, or None if they were the last."""
    match = re.fullmatch(r"([0-9])-([0-9]{1,18})", after or "0-0")
    if match is None or int(match[1]) >= SCHEDULE_SHARDS:
        raise bad_request("after is not a position among the schedules: take it from the previous response")
    client = client_of(request)
    shard = int(match[1])
    offset = int(match[2])
    pace = Pace()
    for _ in range(PARTS_MAX):
        part = await client.export(shard, offset)
        for page in part.pages:
            if (topic := context_of(request).node.image.topics.get(page.topic_id)) is not None:
                is_long = len(page.packed) > LONG_PAGE_BYTES
                await visit(topic, await in_thread_if(is_long, partial(unpack_schedules, page.packed)))
            await pace.pause_if_due()
        if part.following is None:
            return None
        shard, offset = part.following
    return f"{shard}-{offset}"
