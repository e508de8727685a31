"""The routes under `/acls`, which list, create and delete ACLs as Confluent's REST API does.

`/acls:check` says whether one user may do one operation. Names of types and operations may be lower case. In a filter,
a parameter that is missing matches everything. But DELETE must give the resource type, the pattern type, the
operation and the permission, even if only as `ANY`.
"""

from collections.abc import AsyncIterator, Iterable
from enum import IntEnum
from typing import Annotated, Final, TypeVar
from urllib.parse import urlencode

from aiohttp import web
from msgspec import UNSET, Meta, Struct, UnsetType

from api.http.access.needs import ALTER_CLUSTER, DESCRIBE_CLUSTER
from api.http.access.rights import client_rights
from api.http.cluster.acl_consequences import of_added_acls, of_removed_acls
from api.http.cluster.ways_without_login import ways_without_login
from api.http.protocol.answers import Answer, Listing
from api.http.protocol.errors import bad_request, lockout_as_conflict
from api.http.protocol.long_lists import ListReply
from api.http.protocol.query import SHOWN_MAX, Query, fields_of
from api.http.routing.consequences import (
    Consequence,
    ProposedRequest,
)
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.declared_input import query_of
from api.http.routing.path_templates import CLUSTER
from api.http.routing.resources import Links
from api.http.routing.route import SecondCopy
from broker.access.acl_changes import add_acls, check_stays_named, remove_acls, select_acls
from broker.access.identity import ANONYMOUS, Identity
from broker.access.rule_checks import RuleChecks
from broker.steps import collect
from metadata.access.access_state import AccessControl
from metadata.access.acl_filter import ANY, MATCH, AclFilter, acl_of_codes
from metadata.access.acls import ANY_NAME, CLUSTER_NAME, Acl, Operation, PatternType, Permission, ResourceType
from metadata.access.rule_flaws import never_applies
from metadata.requests import BARRIER
from wire.errors import ErrorCode, RefusedError

ACLS_MAX: Final = 10_000
_LOCKS_OUT: Final = "you could no longer alter the cluster afterwards"
_CREATION_ERRORS: Final = {409: f"{_LOCKS_OUT}, or it has no access control"}
Kind = TypeVar("Kind", bound=IntEnum)
_AN_ACL: Final = {
    "resource_type": "TOPIC",
    "resource_name": "orders",
    "pattern_type": "LITERAL",
    "principal": "User:alice",
    "host": "*",
    "operation": "WRITE",
    "permission": "ALLOW",
}


class NewAcl(Struct, forbid_unknown_fields=True):
    """An ACL. Names of types and operations may be lower case."""

    resource_type: str
    """`TOPIC`, `GROUP`, `CLUSTER`, `TRANSACTIONAL_ID` or another type of Kafka's."""
    resource_name: str
    pattern_type: str
    """`LITERAL` for exactly this name, or `PREFIXED` for all resources whose names begin with `resource_name`."""
    principal: str
    """The user to whom the ACL applies, such as `User:alice`. `User:*` means every user."""
    host: str
    """The client IP address to which the ACL applies. `*` means every address."""
    operation: str
    """`READ`, `WRITE`, `CREATE`, `DELETE`, `ALTER`, `DESCRIBE`, `ALL` or another operation of Kafka's."""
    permission: str
    """`ALLOW` or `DENY`."""


class NewAcls(Struct, forbid_unknown_fields=True):
    data: Annotated[list[NewAcl], Meta(min_length=1, max_length=ACLS_MAX)]


class AclQuery(Query):
    """A filter that selects ACLs. A parameter that is missing or empty matches every ACL."""

    resource_type: str = "ANY"
    resource_name: str | None = None
    pattern_type: str = "ANY"
    """`LITERAL`, `PREFIXED`, `ANY`, or `MATCH` for all ACLs whose pattern covers `resource_name`."""
    principal: str | None = None
    host: str | None = None
    operation: str = "ANY"
    permission: str = "ANY"


class AclDeletionQuery(AclQuery, kw_only=True):
    """A filter that selects the ACLs to delete. Four parameters are required, and `ANY` there matches every ACL."""

    resource_type: str
    pattern_type: str
    operation: str
    permission: str
    force: bool = False
    """Delete the ACLs even if you could no longer alter the cluster afterwards."""


class AclCreationQuery(Query):
    literal: bool = False
    """Accept names of users, groups and transactional ids that look like a pattern or a list, as exact names."""
    force: bool = False
    """Create the ACLs even if you could no longer alter the cluster afterwards."""


class AclCheckQuery(Query):
    principal: str
    """The user whose permission is to be checked, such as `User:alice`."""
    operation: str
    """The operation to check, named as in an ACL: `READ`, `WRITE` and so on."""
    resource_type: str = "TOPIC"
    resource_name: str | None = None
    """The name of the resource. It is required unless the resource is the cluster."""
    host: str = ANY_NAME
    """The client's IP address. With `*`, the operation counts as allowed if it is allowed from any one address."""


class AclMetadata(Answer):
    self: str
    """The URL of the ACL list, with a filter that selects only this ACL."""


class AclData(Answer, tag_field="kind", tag="KafkaAcl"):
    metadata: AclMetadata
    cluster_id: str
    resource_type: str
    resource_name: str
    pattern_type: str
    principal: str
    host: str
    operation: str
    permission: str
    never_applies: str | UnsetType = UNSET
    """Why the ACL can never apply, and how to write it instead. Other ACLs lack this field."""


class AclDataList(Listing, tag="KafkaAclList"):
    data: list[AclData]


class AclDecision(Answer):
    is_allowed: bool
    """Whether the user may do the operation now. That is always so unless access control is on."""
    is_allowed_by_acls: bool
    """Whether the user may do the operation while access control is on."""
    is_super_user: bool
    acl: AclData | None
    """The ACL that decides. Null if no ACL matches, or if the user is a super user."""
    access_control: AccessControl


@route("GET", CLUSTER + "/acls", "getKafkaAcls", needs=DESCRIBE_CLUSTER)
async def list_acls(request: web.Request, context: Context, query: AclQuery) -> ListReply[AclDataList]:
    """List the ACLs, optionally with a filter.

    Types, operation and permission may be `ANY`, the pattern type also `MATCH`.
    """
    links = Links(request)
    acls = await select_acls(_filter(query), context.node.image.access.acls)
    checks = _checks(context, is_literal=True)
    data = (_resource(links, acl, checks) for acl in acls)
    return await links.reply(AclDataList, "/acls", data)


async def _consequences_of_one(proposed: ProposedRequest) -> AsyncIterator[Consequence]:
    async for consequence in of_added_acls(proposed.context, [_acl(await proposed.body(NewAcl))]):
        yield consequence


@route(
    "POST",
    CLUSTER + "/acls",
    "createKafkaAcls",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.HARMLESS,
    consequences=_consequences_of_one,
    example=_AN_ACL,
    answers={201: None},
    answer_headers={"Location": "The address of a list that has only this ACL."},
    errors=_CREATION_ERRORS,
)
async def post_acl(request: web.Request, context: Context, body: NewAcl, query: AclCreationQuery) -> web.Response:
    """Create an ACL.

    An ACL that could never apply is refused, such as one whose host is a name or a range.
    """
    (acl,) = await _create(context, [body], query)
    return web.Response(status=201, headers={"Location": _url(Links(request), acl)})


async def _consequences_of_many(proposed: ProposedRequest) -> AsyncIterator[Consequence]:
    acls = await collect(map(_acl, (await proposed.body(NewAcls)).data))
    async for consequence in of_added_acls(proposed.context, acls):
        yield consequence


@route(
    "POST",
    CLUSTER + "/acls:batch",
    "batchCreateKafkaAcls",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.HARMLESS,
    consequences=_consequences_of_many,
    example={"data": [_AN_ACL, _AN_ACL | {"operation": "READ"}]},
    answers={201: None},
    errors=_CREATION_ERRORS,
)
async def post_acls(context: Context, body: NewAcls, query: AclCreationQuery) -> web.Response:
    """Create several ACLs, up to 10,000.

    They are stored 1,000 at a time: after an error, retry all of them.
    """
    await _create(context, body.data, query)
    return web.Response(status=201)


async def _create(context: Context, wanted: Iterable[NewAcl], query: AclCreationQuery) -> list[Acl]:
    """Create the ACLs, and return them. If any of them is invalid, none is created."""
    node = context.node
    checks = _checks(context, is_literal=query.literal)
    acls = await collect(checks.check_acl(_acl(acl)) for acl in wanted)
    if not node.authorizer.has_control:
        await context.admin(BARRIER)  # another node may just have set the mode
    if not node.authorizer.has_control:
        message = "the cluster has no access control, so this ACL would do nothing: run kraft acl enforce report first"
        raise RefusedError(ErrorCode.SECURITY_DISABLED, message)
    requester = client_rights().requester(force=query.force)
    with lockout_as_conflict():
        await add_acls(context.admin, lambda: node.image.access, dict.fromkeys(acls), requester)
    return acls


async def _deletion_consequences(proposed: ProposedRequest) -> AsyncIterator[Consequence]:
    acls = await select_acls(_filter(proposed.query_as(AclDeletionQuery)), proposed.node.image.access.acls)
    for consequence in of_removed_acls(proposed.node, acls):
        yield consequence


@route(
    "DELETE",
    CLUSTER + "/acls",
    "deleteKafkaAcls",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.HARMLESS,
    consequences=_deletion_consequences,
    query=AclDeletionQuery,
    example={"resource_type": "TOPIC", "pattern_type": "LITERAL", "operation": "ANY", "permission": "ANY"},
    errors={409: _LOCKS_OUT},
)
async def delete_acls(request: web.Request, context: Context) -> ListReply[AclDataList]:
    """Delete the ACLs that match a filter, and return them."""
    missing = {"resource_type", "pattern_type", "operation", "permission"} - set(request.query)
    # A misspelled parameter gets the parser's error instead, which lists the valid ones.
    if missing and request.query.keys() <= fields_of(AclDeletionQuery).keys():
        raise bad_request(f"the query must have {', '.join(sorted(missing))}: ANY matches all")
    query = query_of(request, AclDeletionQuery)
    requester = client_rights().requester(force=query.force)
    with lockout_as_conflict():
        if requester is not UNSET and client_rights().must_be_named:
            await check_stays_named(requester, context.node.image.access, _filter(query))
        (removed,) = await remove_acls(context.admin, lambda: context.node.image.access, [_filter(query)], requester)
    links = Links(request)
    checks = _checks(context, is_literal=True)
    return await links.reply(AclDataList, "/acls", (_resource(links, acl, checks) for acl in removed))


@route(
    "GET",
    CLUSTER + "/acls:check",
    "checkKafkaAcls",
    needs=DESCRIBE_CLUSTER,
    example={"principal": "User:alice", "operation": "WRITE", "resource_name": "orders"},
)
async def check_right(request: web.Request, context: Context, query: AclCheckQuery) -> AclDecision:
    """Check whether a user has a permission, and which ACL decides."""
    resource_type = _of_name(ResourceType, "resource_type", query.resource_type or "TOPIC")
    operation = _of_name(Operation, "operation", query.operation)
    name = query.resource_name or (CLUSTER_NAME if resource_type is ResourceType.CLUSTER else "")
    if ":" not in query.principal or not name:
        raise bad_request("the query must have principal, such as User:alice, operation and resource_name")
    authorizer = context.node.authorizer
    identity = Identity(query.principal, query.host or ANY_NAME)
    must_be_named = identity.principal == ANONYMOUS and not ways_without_login(context).of_every_user(identity.host)
    decision = authorizer.decide(identity, operation, resource_type, name, any_way=True, must_be_named=must_be_named)
    links = Links(request)
    return AclDecision(
        is_allowed=decision.is_allowed or authorizer.control is not AccessControl.ON,
        is_allowed_by_acls=decision.is_allowed,
        is_super_user=authorizer.is_super_user_anywhere(identity),
        acl=None if decision.acl is None else _resource(links, decision.acl, _checks(context, is_literal=True)),
        access_control=authorizer.control,
    )


def _checks(context: Context, *, is_literal: bool) -> RuleChecks:
    return RuleChecks(context.node.authorizer, context.node.image.access.users, is_literal=is_literal)


def _filter(query: AclQuery) -> AclFilter:
    return AclFilter.of_codes(
        _code(ResourceType, "resource_type", query.resource_type),
        _code(PatternType, "pattern_type", query.pattern_type),
        _code(Operation, "operation", query.operation),
        _code(Permission, "permission", query.permission),
        name=query.resource_name or None,
        principal=query.principal or None,
        host=query.host or None,
    )


def _code(kind: type[IntEnum], parameter: str, text: str) -> int:
    text = text.upper()
    if text in ("", "ANY"):
        return ANY
    if kind is PatternType and text == "MATCH":
        return MATCH
    return _of_name(kind, parameter, text)


def _of_name(kind: type[Kind], field: str, text: str) -> Kind:
    try:
        return kind[text.upper()]
    except KeyError:
        names = ", ".join(member.name for member in kind)
        raise bad_request(f"{field} is {text[:SHOWN_MAX]!r}: it must be one of {names}") from None


def _acl(wanted: NewAcl) -> Acl:
    return acl_of_codes(
        _of_name(ResourceType, "resource_type", wanted.resource_type),
        _of_name(PatternType, "pattern_type", wanted.pattern_type),
        _of_name(Operation, "operation", wanted.operation),
        _of_name(Permission, "permission", wanted.permission),
        name=wanted.resource_name,
        principal=wanted.principal,
        host=wanted.host,
    )


def _fields(acl: Acl) -> dict[str, str]:
    pattern = acl.pattern
    entry = acl.entry
    return {
        "resource_type": pattern.resource_type.name,
        "resource_name": pattern.name,
        "pattern_type": pattern.pattern_type.name,
        "principal": entry.principal,
        "host": entry.host,
        "operation": entry.operation.name,
        "permission": entry.permission.name,
    }


def _url(links: Links, acl: Acl) -> str:
    return f"{links.url('/acls')}?{urlencode(_fields(acl), safe='*')}"


def _resource(links: Links, acl: Acl, checks: RuleChecks) -> AclData:
    return AclData(
        metadata=AclMetadata(self=_url(links, acl)),
        cluster_id=links.cluster_id,
        never_applies=never_applies(checks.acl_flaw(acl)) or UNSET,
        **_fields(acl),
    )
