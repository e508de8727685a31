"""The route `/access-control`: whether nodes apply the ACLs (`off`, `report`, `on`), and what they denied recently.

A request to switch access control on is refused if its client could then not switch it off again, unless the request
has `force`.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Iterable
from http import HTTPStatus
from typing import Final, Literal

import msgspec
from aiohttp import web
from msgspec import Struct, structs

from api.http.access.needs import ALTER_CLUSTER, DESCRIBE_CLUSTER, unreported
from api.http.access.rights import client_rights
from api.http.forwarding.forwarder import forwarder_of
from api.http.forwarding.unanswered import broker_names
from api.http.protocol.answers import Answer, Resource
from api.http.protocol.errors import LOCKED_OUT, ApiError
from api.http.routing.consequences import (
    Consequence,
    ProposedRequest,
    clients_stop,
    protection_ends,
)
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import CLUSTER
from api.http.routing.paths import is_forwarded
from api.http.routing.resources import Links
from api.http.routing.route import SecondCopy
from api.http.topics.partition_states import ASK_TIMEOUT_S
from broker.access.audit import LISTED_MAX, REQUESTER, Refusal
from metadata.access.access_state import AccessControl
from metadata.access.acls import CLUSTER_NAME, Operation, ResourceType
from metadata.image import Broker
from metadata.requests import SetAccessControlRequest
from metadata.retention_changes import counted


class NewAccessControl(Struct, forbid_unknown_fields=True):
    control: AccessControl
    force: bool = False
    """If true, switch access control on even if this client would then lack the permission to switch it off again."""


class NodeControlData(Answer):
    broker_id: int
    control: AccessControl | None
    """It is null if the node has not responded."""


class AccessControlData(Resource, tag="KraftAccessControl"):
    control: AccessControl
    acls_count: int
    super_users: list[str] | None
    """The principals that no ACL limits at the node that responds. Null without `DESCRIBE_CONFIGS` on the cluster."""
    login_methods: list[Literal["password", "token"]]
    """What that node accepts in the `Authorization` header. If the list is empty, it ignores the header."""
    refusals: list[Refusal]
    """The requests that nodes have denied recently, or in the mode `report` would have denied. The most frequent first.
    """
    is_stored: bool
    """Whether the mode was set for the whole cluster. Otherwise it follows from the nodes' files."""
    nodes: list[NodeControlData]
    """The mode on each node that is online."""
    unanswered: list[str]
    """The nodes that have not responded, such as `broker 3`. `refusals` lacks what they have denied."""


class _NodeState(Struct):
    """The part of another node's answer that this node needs."""

    control: AccessControl | None
    refusals: list[Refusal]


_decoder: Final = msgspec.json.Decoder(_NodeState)


@route("GET", CLUSTER + "/access-control", "getKraftAccessControl", needs=unreported(DESCRIBE_CLUSTER))
async def get_access_control(request: web.Request, context: Context) -> AccessControlData:
    """Show whether the nodes apply the ACLs, and what they denied recently."""
    return await _state(request, context)


async def _consequences(proposed: ProposedRequest) -> AsyncIterator[Consequence]:
    is_enforced = proposed.node.authorizer.control is AccessControl.ON
    will_be_enforced = (await proposed.body(NewAccessControl)).control is AccessControl.ON
    if is_enforced and not will_be_enforced:
        yield protection_ends("The ACLs are no longer enforced, so every client may do everything.")
    elif will_be_enforced and not is_enforced:
        yield clients_stop("Clients may then do only what the ACLs allow, also on open connections.")
        if missing_count := len((await _state(proposed.request, proposed.context)).refusals):
            sentence = f"{counted(missing_count, 'permission')} that clients used recently would be missing."
            yield clients_stop(sentence, permissions=missing_count)


@route(
    "PUT",
    CLUSTER + "/access-control",
    "updateKraftAccessControl",
    needs=unreported(ALTER_CLUSTER),
    second_copy=SecondCopy.HARMLESS,
    consequences=_consequences,
    example={"control": "report"},
    errors={409: "you could not switch it off again: make a user an administrator first"},
)
async def put_access_control(request: web.Request, context: Context, body: NewAccessControl) -> AccessControlData:
    """Switch access control on or off, or only report what would be denied.

    `on` is refused if you could not switch it off again, unless `force` is true.
    """
    if body.control is AccessControl.ON and not body.force:
        _check_stays_in_control(context)
    await context.admin(SetAccessControlRequest(control=body.control))
    return await _state(request, context)


def _check_stays_in_control(context: Context) -> None:
    """Raise 409 if the ACLs would not let the client switch access control off again."""
    requester = REQUESTER.get()
    assert requester is not None, "the application sets it for each request"
    if not context.node.authorizer.could_switch_off(requester, must_be_named=client_rights().must_be_named):
        message = (
            f"{requester.principal} could not switch access control off again, since no ACL lets it ALTER the cluster: "
            "make a user an administrator (`kraft acl grant NAME admin`), and log in as that user"
        )
        raise ApiError(409, LOCKED_OUT, message)


async def _state(request: web.Request, context: Context) -> AccessControlData:
    node = context.node
    found = {node.broker_id: _NodeState(node.authorizer.control, node.authorizer.refusals())}
    if not is_forwarded(request):
        others = [b for b in node.image.brokers.values() if b.broker_id != node.broker_id and not b.fenced]
        states = await asyncio.gather(*(_state_of(context, broker) for broker in others))
        found |= {broker.broker_id: state for broker, state in zip(others, states, strict=True)}
    answered_ids = {node_id for node_id, state in found.items() if state.control is not None}
    login_methods: list[Literal["password", "token"]] = ["password"] if node.image.access.users else []
    if node.tokens is not None:
        login_methods.append("token")
    may_see_settings = client_rights().may(Operation.DESCRIBE_CONFIGS, ResourceType.CLUSTER, CLUSTER_NAME)
    links = Links(request)
    return AccessControlData(
        metadata=links.metadata("/access-control"),
        cluster_id=links.cluster_id,
        control=node.authorizer.control,
        acls_count=len(node.image.access.acls),
        super_users=sorted(node.authorizer.super_users) if may_see_settings else None,
        login_methods=login_methods,
        refusals=_merged(state.refusals for state in found.values()),
        is_stored=node.image.access.control is not None,
        nodes=[NodeControlData(broker_id=node_id, control=found[node_id].control) for node_id in sorted(found)],
        unanswered=broker_names(node.image.brokers.keys() - answered_ids),
    )


async def _state_of(context: Context, broker: Broker) -> _NodeState:
    """Return another broker's mode and the refusals that it has counted, or neither if it does not respond."""
    try:
        answer = await forwarder_of(context).get(broker, "/access-control", timeout_s=ASK_TIMEOUT_S)
        return _decoder.decode(answer.body)
    except ApiError as error:
        has_enforced_acls = error.status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)
        return _NodeState(AccessControl.ON if has_enforced_acls else None, [])
    except msgspec.DecodeError:
        return _NodeState(None, [])


def _merged(found: Iterable[list[Refusal]]) -> list[Refusal]:
    """Add up the counts of equal refusals from all nodes, and return the `LISTED_MAX` most frequent, in that order."""
    counts = Counter[Refusal]()
    for refusals in found:
        for refusal in refusals:
            counts[structs.replace(refusal, count=0)] += refusal.count
    return [structs.replace(refusal, count=count) for refusal, count in counts.most_common(LISTED_MAX)]
