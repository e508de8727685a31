"""The routes under `/acls`, which list, create and delete ACLs as Confluent's REST API does.

`/acls:check` says whether one user may do one operation. Names of types and operations may be lower case. In a filter,
a parameter that is missing matches everything. But DELETE must give the resource type, the pattern type, the
operation and the permission, even if only as `ANY`.
"""

from enum import IntEnum
from typing import Annotated, Final, TypeVar
from urllib.parse import urlencode

from aiohttp import web
from msgspec import Meta, Struct

from api.http.access.needs import ALTER_CLUSTER, DESCRIBE_CLUSTER
from api.http.protocol.answers import Answer, Listing
from api.http.protocol.errors import bad_request
from api.http.protocol.long_lists import ListReply
from api.http.protocol.query import SHOWN_MAX, Query, fields_of
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.declared_input import query_of
from api.http.routing.path_templates import CLUSTER
from api.http.routing.resources import Links
from api.http.routing.route import SecondCopy
from broker.access.acl_changes import add_acls, remove_acls, select_acls
from broker.access.identity import Identity
from broker.steps import collect
from metadata.access.access_state import AccessControl
from metadata.access.acl_filter import ANY, MATCH, AclFilter, acl_of_codes
from metadata.access.acls import ANY_NAME, CLUSTER_NAME, Acl, Operation, PatternType, Permission, ResourceType

ACLS_MAX: Final = 10_000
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


class AclCheckQuery(Query):
    principal: str
    """The user whose permission is to be checked, such as `User:alice`."""
    operation: str
    """The operation to check, named as in an ACL: `READ`, `WRITE` and so on."""
    resource_type: str = "TOPIC"
    resource_name: str | None = None
    """The name of the resource. It is required unless the resource is the cluster."""
    host: str = ANY_NAME
    """The client's IP address."""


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


class AclDataList(Listing, tag="KafkaAclList"):
    data: list[AclData]


class AclDecision(Answer):
    is_allowed: bool
    """Whether the ACLs allow the operation. The response is the same whether access control is on or not."""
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
    data = (_resource(links, acl) for acl in acls)
    return await links.reply(AclDataList, "/acls", data)


@route(
    "POST",
    CLUSTER + "/acls",
    "createKafkaAcls",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.HARMLESS,
    example=_AN_ACL,
    answers={201: None},
    answer_headers={"Location": "The address of a list that has only this ACL."},
)
async def post_acl(request: web.Request, context: Context, body: NewAcl) -> web.Response:
    """Create an ACL."""
    acl = _acl(body)
    await add_acls(context.admin, [acl])
    return web.Response(status=201, headers={"Location": _url(Links(request), acl)})


@route(
    "POST",
    CLUSTER + "/acls:batch",
    "batchCreateKafkaAcls",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.HARMLESS,
    example={"data": [_AN_ACL, _AN_ACL | {"operation": "READ"}]},
    answers={201: None},
)
async def post_acls(context: Context, body: NewAcls) -> web.Response:
    """Create several ACLs, up to 10,000.

    They are stored 1,000 at a time: after an error, retry all of them.
    """
    # If any ACL is invalid, none is created.
    await add_acls(context.admin, dict.fromkeys(await collect(map(_acl, body.data))))
    return web.Response(status=201)


@route(
    "DELETE",
    CLUSTER + "/acls",
    "deleteKafkaAcls",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.HARMLESS,
    query=AclDeletionQuery,
    example={"resource_type": "TOPIC", "pattern_type": "LITERAL", "operation": "ANY", "permission": "ANY"},
)
async def delete_acls(request: web.Request, context: Context) -> ListReply[AclDataList]:
    """Delete the ACLs that match a filter, and return them."""
    missing = {"resource_type", "pattern_type", "operation", "permission"} - set(request.query)
    # A misspelled parameter gets the parser's error instead, which lists the valid ones.
    if missing and request.query.keys() <= fields_of(AclDeletionQuery).keys():
        raise bad_request(f"the query must have {', '.join(sorted(missing))}: ANY matches all")
    acl_filter = _filter(query_of(request, AclDeletionQuery))
    (removed,) = await remove_acls(context.admin, lambda: context.node.image.access.acls, [acl_filter])
    links = Links(request)
    return await links.reply(AclDataList, "/acls", (_resource(links, acl) for acl in removed))


@route(
    "GET",
    CLUSTER + "/acls:check",
    "checkKafkaAcls",
    needs=DESCRIBE_CLUSTER,
    example={"principal": "User:alice", "operation": "WRITE", "resource_name": "orders"},
)
async def check_right(request: web.Request, context: Context, query: AclCheckQuery) -> AclDecision:
    """Check whether the ACLs give a user a permission, and which ACL decides."""
    # This works even while access control is off.
    resource_type = _of_name(ResourceType, "resource_type", query.resource_type or "TOPIC")
    operation = _of_name(Operation, "operation", query.operation)
    name = query.resource_name or (CLUSTER_NAME if resource_type is ResourceType.CLUSTER else "")
    if ":" not in query.principal or not name:
        raise bad_request("the query must have principal, such as User:alice, operation and resource_name")
    authorizer = context.node.authorizer
    identity = Identity(query.principal, query.host or ANY_NAME)
    decision = authorizer.decide(identity, operation, resource_type, name)
    links = Links(request)
    return AclDecision(
        is_allowed=decision.is_allowed,
        is_super_user=authorizer.is_super_user(identity),
        acl=None if decision.acl is None else _resource(links, decision.acl),
        access_control=authorizer.control,
    )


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


def _resource(links: Links, acl: Acl) -> AclData:
    return AclData(metadata=AclMetadata(self=_url(links, acl)), cluster_id=links.cluster_id, **_fields(acl))
