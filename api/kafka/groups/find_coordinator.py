"""FindCoordinator (versions 0-6) returns the broker that coordinates a group or a transactional id.

The first request for a group, or for a transactional id, creates the internal topic of those coordinators. While that
topic needs more brokers than the cluster has, the answer is COORDINATOR_NOT_AVAILABLE and clients retry.

Later versions add the key type and the throttle time (1), the flexible encoding (3), many keys at once (4, KIP-699) and
a new error for transactions (5). Version 6 adds a key type for the state of share groups (KIP-932), which is refused.
"""

import asyncio
from functools import partial
from typing import Final

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.leaders import after_failover
from api.kafka.lists.in_parts import InParts
from api.kafka.rights.needs import AuthorizationResult, divide, without
from api.kafka.rights.rights import Rights
from broker.groups.host import GroupHost
from broker.now_or_later import NowOrLater
from broker.transactions.host import TransactionHost
from metadata.access.acls import Operation, ResourceType
from metadata.image import Endpoint
from wire.errors import ErrorCode, RefusedError
from wire.messages.find_coordinator import (
    GROUP,
    TRANSACTION,
    Coordinator,
    FindCoordinatorRequest,
    FindCoordinatorResponse,
)
from wire.messages.headers import RequestHeader

MANY_SINCE: Final = 4
NO_BROKER: Final = -1

Host = GroupHost | TransactionHost
COORDINATED: Final = {GROUP: ResourceType.GROUP, TRANSACTION: ResourceType.TRANSACTIONAL_ID}


def _needs(rights: Rights, version: int, request: FindCoordinatorRequest) -> AuthorizationResult:
    """Require DESCRIBE on each group or transactional id. Other keys, as for share groups, need CLUSTER_ACTION."""

    def refusal(key: str) -> RefusedError | None:
        if request.key_type in COORDINATED:
            return rights.refusal(Operation.DESCRIBE, COORDINATED[request.key_type], key)
        return rights.refusal(Operation.CLUSTER_ACTION, ResourceType.CLUSTER)

    is_many = version >= MANY_SINCE
    keys = request.coordinator_keys if is_many else [request.key]
    allowed, refused = divide(keys, refusal)
    if not refused:
        return None
    refusals = [_refusal(key, error) for key, error in refused]
    if is_many and not allowed:
        return FindCoordinatorResponse(coordinators=refusals)  # the handler would create the offsets topic
    if is_many:
        return without(request, "coordinator_keys", allowed, "coordinators", refusals)
    (coordinator,) = refusals
    return FindCoordinatorResponse(
        0, coordinator.error_code, coordinator.error_message, coordinator.node_id, coordinator.host, coordinator.port
    )


@kafka_api(needs=_needs, lists=InParts({"coordinator_keys": "coordinators"}))
def handle(
    caller: Caller, header: RequestHeader, request: FindCoordinatorRequest
) -> NowOrLater[FindCoordinatorResponse]:
    try:
        host = _host(caller, request.key_type)
    except RefusedError as refused:
        return _answer(caller, header.api_version, request, refused)
    if not host.has_topic:
        return asyncio.ensure_future(_create_topic(caller, header.api_version, request, host))
    return after_failover(caller.listener.context.node, lambda: _answer(caller, header.api_version, request, host))


async def _create_topic(
    caller: Caller, version: int, request: FindCoordinatorRequest, host: Host
) -> FindCoordinatorResponse:
    try:
        await host.make_topic()
    except RefusedError as refused:
        return _answer(caller, version, request, refused)
    return _answer(caller, version, request, host)


def _answer(
    caller: Caller, version: int, request: FindCoordinatorRequest, host: Host | RefusedError
) -> FindCoordinatorResponse:
    keys = request.coordinator_keys if version >= MANY_SINCE else [request.key]
    found = [_refusal(key, host) if isinstance(host, RefusedError) else _find(caller, host, key) for key in keys]
    if version >= MANY_SINCE:
        return FindCoordinatorResponse(coordinators=found)
    (coordinator,) = found
    return FindCoordinatorResponse(
        error_code=coordinator.error_code,
        error_message=coordinator.error_message,
        node_id=coordinator.node_id,
        host=coordinator.host,
        port=coordinator.port,
    )


def _find(caller: Caller, host: Host, key: str) -> Coordinator:
    try:
        endpoint, broker_id = _coordinator(caller, host, key)
    except RefusedError as refused:
        return _refusal(key, refused)
    return Coordinator(key, broker_id, endpoint.host, endpoint.port, 0, None)


def _host(caller: Caller, key_type: int) -> Host:
    node = caller.listener.context.node
    if key_type == GROUP:
        return node.groups
    if key_type != TRANSACTION:
        raise RefusedError(ErrorCode.INVALID_REQUEST, f"coordinators of kind {key_type} are not served")
    return node.transactions


def _coordinator(caller: Caller, host: Host, key: str) -> tuple[Endpoint, int]:
    lost_contact = caller.listener.context.node.lost_contact
    broker = host.coordinator_of(key, partial(lost_contact.leader_to_name, serves_readers=False))
    endpoint = caller.listener.endpoint(broker)
    if endpoint is None:
        raise RefusedError(
            ErrorCode.COORDINATOR_NOT_AVAILABLE, f"broker {broker.broker_id} has no listener {caller.listener.name}"
        )
    return endpoint, broker.broker_id


def _refusal(key: str, refused: RefusedError) -> Coordinator:
    return Coordinator(key, NO_BROKER, "", NO_BROKER, refused.code, refused.message)
