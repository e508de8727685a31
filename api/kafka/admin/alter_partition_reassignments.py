"""AlterPartitionReassignments (versions 0-1) moves partitions to other brokers while clients use them (KIP-455).

A null list of replicas cancels a move. The answer is sent when the move has begun, and ListPartitionReassignments shows
its progress. In version 1 the client can forbid a change of the replication factor (KIP-860).
"""

import asyncio
from collections.abc import Iterator, Sequence

from api.kafka.admin.admin_calls import AdminCall
from api.kafka.admin.partition_outcomes import Name, Outcomes, outcomes_of
from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import CHANGES_MAX, AtMost
from api.kafka.order.request_scope import named_topics
from api.kafka.rights.needs import for_cluster
from metadata.access.acls import Operation
from metadata.requests import PartitionReassignment, ReassignPartitionsRequest
from wire.messages.alter_partition_reassignments import (
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
    ReassignablePartitionResponse,
    ReassignableTopicResponse,
)
from wire.messages.headers import RequestHeader


@kafka_api(needs=for_cluster(Operation.ALTER), changes=named_topics, lists=AtMost(CHANGES_MAX, "topics.partitions"))
def handle(
    caller: Caller, _: RequestHeader, request: AlterPartitionReassignmentsRequest
) -> asyncio.Future[AlterPartitionReassignmentsResponse]:
    return asyncio.ensure_future(_reassign(caller, request))


async def _reassign(caller: Caller, request: AlterPartitionReassignmentsRequest) -> AlterPartitionReassignmentsResponse:
    may_change = request.allow_replication_factor_change

    def reassign(changes: Sequence[PartitionReassignment]) -> ReassignPartitionsRequest:
        return ReassignPartitionsRequest(assignments=tuple(changes), allow_replication_factor_change=may_change)

    call = AdminCall(caller, timeout_ms=request.timeout_ms)
    outcomes = await outcomes_of(call, _changes(request), reassign)
    return AlterPartitionReassignmentsResponse(
        allow_replication_factor_change=may_change, error_message=None, responses=_responses(request, outcomes)
    )


def _changes(request: AlterPartitionReassignmentsRequest) -> Iterator[tuple[Name, PartitionReassignment]]:
    for topic in request.topics:
        for partition in topic.partitions:
            replicas = None if partition.replicas is None else tuple(partition.replicas)
            change = PartitionReassignment(name=topic.name, partition=partition.partition_index, replicas=replicas)
            yield Name(topic.name, partition.partition_index), change


def _responses(request: AlterPartitionReassignmentsRequest, outcomes: Outcomes) -> list[ReassignableTopicResponse]:
    responses = []
    for topic in request.topics:
        partitions = []
        for partition in topic.partitions:
            code, message = outcomes[Name(topic.name, partition.partition_index)] or (0, None)
            partitions.append(ReassignablePartitionResponse(partition.partition_index, code, message))
        responses.append(ReassignableTopicResponse(topic.name, partitions))
    return responses
