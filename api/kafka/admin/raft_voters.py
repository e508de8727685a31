"""AddRaftVoter (versions 0-1) and RemoveRaftVoter (version 0) change the voters of the metadata quorum (KIP-853).

The node must be a registered broker. The quorum uses the address that the node advertises itself, so the listeners in
the request are ignored. The answer always waits until the change is committed. As over HTTP, such a change switches off
the cluster's automatic choice of voters.
"""

import asyncio
from uuid import UUID

from api.kafka.admin.admin_calls import AdminCall, Failure, attempt
from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import FEW_MAX, AtMost
from api.kafka.order.request_scope import all_topics
from api.kafka.rights.needs import for_cluster
from metadata.access.acls import Operation
from metadata.requests import ChangeVoterRequest
from wire.errors import ErrorCode, RefusedError
from wire.messages.headers import RequestHeader
from wire.messages.raft_voters import (
    AddRaftVoterRequest,
    AddRaftVoterResponse,
    RemoveRaftVoterRequest,
    RemoveRaftVoterResponse,
)


@kafka_api(needs=for_cluster(Operation.ALTER), changes=all_topics, lists=AtMost(FEW_MAX, "listeners"))
def add(caller: Caller, _: RequestHeader, request: AddRaftVoterRequest) -> asyncio.Future[AddRaftVoterResponse]:
    async def answer() -> AddRaftVoterResponse:
        code, message = await _change(AdminCall(caller, timeout_ms=request.timeout_ms), request)
        return AddRaftVoterResponse(error_code=code, error_message=message)

    return asyncio.ensure_future(answer())


@kafka_api(needs=for_cluster(Operation.ALTER), changes=all_topics)
def remove(
    caller: Caller, _: RequestHeader, request: RemoveRaftVoterRequest
) -> asyncio.Future[RemoveRaftVoterResponse]:
    async def answer() -> RemoveRaftVoterResponse:
        code, message = await _change(AdminCall(caller), request)
        return RemoveRaftVoterResponse(error_code=code, error_message=message)

    return asyncio.ensure_future(answer())


async def _change(
    call: AdminCall, request: AddRaftVoterRequest | RemoveRaftVoterRequest
) -> tuple[ErrorCode, str | None]:
    async def ask() -> None:
        is_voter = isinstance(request, AddRaftVoterRequest)
        _check(call, request.cluster_id, request.voter_id, request.voter_directory_id, is_voter=is_voter)
        directory_id = request.voter_directory_id if is_voter else None
        await call.ask(ChangeVoterRequest(node_id=request.voter_id, is_voter=is_voter, directory_id=directory_id))

    failure = await attempt(ask())
    return failure if isinstance(failure, Failure) else (ErrorCode.NONE, None)


def _check(call: AdminCall, cluster_id: str | None, node_id: int, directory_id: UUID, *, is_voter: bool) -> None:
    """Raise RefusedError if the request is for another cluster, has a negative id, or would not change the voters.

    Kafka refuses to add an existing voter or to remove an unknown voter, whereas the HTTP API reports a success.
    """
    if cluster_id not in (None, call.node.cluster_id):
        raise RefusedError(ErrorCode.INCONSISTENT_CLUSTER_ID, f"this is cluster {call.node.cluster_id}")
    if node_id < 0:
        raise RefusedError(ErrorCode.INVALID_REQUEST, f"voter_id {node_id} must not be negative")
    voters = {voter.node_id: voter.directory_id for voter in call.node.quorum.status().voters}
    if is_voter and node_id in voters:
        raise RefusedError(ErrorCode.DUPLICATE_VOTER, f"node {node_id} is a voter already")
    if not is_voter and (node_id not in voters or (voters[node_id] or UUID(int=0)) != directory_id):
        reason = f"node {node_id} is no voter with this directory id: `describe --replication` lists the voters"
        raise RefusedError(ErrorCode.VOTER_NOT_FOUND, reason)
