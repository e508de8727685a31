"""ElectLeaders (versions 0-2) elects preferred leaders, or unclean leaders where no other replica can lead (KIP-460).

An unclean election may lose acknowledged records, which the operator accepts by asking for it. It elects the replica
with the best log, and the node's log says what is given up. A null list selects all partitions that need an election,
and the answer then lists only the partitions that have changed. Version 1 adds the type of election and an error for
the whole request, and version 2 is flexible.
"""

import asyncio
from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import Final, Literal

from api.kafka.admin.admin_calls import AdminCall, Failure, attempt
from api.kafka.admin.partition_outcomes import Name, Outcomes, outcomes_of
from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import CHANGES_MAX, AtMost
from api.kafka.order.request_scope import ALL_TOPICS, Scope, topic_scope
from api.kafka.rights.needs import for_cluster
from broker.controller.partition_admin import elect_all
from broker.controller.unclean_elections import elect_uncleanly
from broker.now_or_later import NowOrLater
from metadata.access.acls import Operation
from metadata.answers import AdminAnswer
from metadata.requests import AdminRequest, PartitionName
from metadata.requests import ElectLeadersRequest as LeadersRequest
from wire.errors import ErrorCode, RefusedError
from wire.messages.elect_leaders import (
    PREFERRED,
    UNCLEAN,
    ElectLeadersRequest,
    ElectLeadersResponse,
    PartitionResult,
    ReplicaElectionResult,
    TopicPartitions,
)
from wire.messages.headers import RequestHeader

Election = Literal["PREFERRED", "UNCLEAN"]
_ELECTIONS: Final[dict[int, Election]] = {PREFERRED: "PREFERRED", UNCLEAN: "UNCLEAN"}


class _UncleanCall(AdminCall):
    """The calls of an unclean election, each of which first compares the replicas' logs."""

    async def ask(self, request: AdminRequest) -> AdminAnswer:
        assert isinstance(request, LeadersRequest), request
        return (await elect_uncleanly(self.node, super().ask, request))[0]


def _refuse_all(request: ElectLeadersRequest, refused: RefusedError) -> ElectLeadersResponse:
    results = [
        ReplicaElectionResult(
            topic.topic, [PartitionResult(index, refused.code, refused.message) for index in topic.partitions]
        )
        for topic in request.topic_partitions or ()
    ]
    return ElectLeadersResponse(error_code=refused.code, replica_election_results=results)


def _scope(_: Caller, request: ElectLeadersRequest) -> Scope:
    asked = request.topic_partitions
    return ALL_TOPICS if asked is None else topic_scope(topic.topic for topic in asked)


@kafka_api(
    needs=for_cluster(Operation.ALTER, _refuse_all),
    changes=_scope,
    lists=AtMost(CHANGES_MAX, "topic_partitions.partitions"),
)
def handle(caller: Caller, _: RequestHeader, request: ElectLeadersRequest) -> NowOrLater[ElectLeadersResponse]:
    election = _ELECTIONS.get(request.election_type)
    if election is None:
        return ElectLeadersResponse(error_code=ErrorCode.INVALID_REQUEST)
    call = (_UncleanCall if election == "UNCLEAN" else AdminCall)(caller, timeout_ms=request.timeout_ms)
    if request.topic_partitions is None:
        return asyncio.ensure_future(_elect_all(call, election))
    return asyncio.ensure_future(_elect_named(call, election, request.topic_partitions))


async def _elect_named(call: AdminCall, election: Election, asked: list[TopicPartitions]) -> ElectLeadersResponse:
    def elect(changes: Sequence[PartitionName]) -> LeadersRequest:
        return LeadersRequest(partitions=tuple(changes), election=election)

    names = [Name(topic.topic, partition) for topic in asked for partition in topic.partitions]
    changes = ((name, PartitionName(name=name.topic, partition=name.partition)) for name in names)
    outcomes = await outcomes_of(call, changes, elect)
    return ElectLeadersResponse(replica_election_results=_results(outcomes))


async def _elect_all(call: AdminCall, election: Election) -> ElectLeadersResponse:
    changed = await attempt(elect_all(call.node, call.ask, election))
    if isinstance(changed, Failure):
        return ElectLeadersResponse(error_code=changed.code)
    elected = (Name(topic.name, index) for topic, index in changed)
    return ElectLeadersResponse(replica_election_results=_results(dict.fromkeys(elected)))


def _results(outcomes: Outcomes) -> list[ReplicaElectionResult]:
    return [
        ReplicaElectionResult(topic, [_result(name, outcomes[name]) for name in names])
        for topic, names in _by_topic(outcomes)
    ]


def _by_topic(names: Iterable[Name]) -> Iterable[tuple[str, Iterable[Name]]]:
    return groupby(sorted(names), key=lambda name: name.topic)


def _result(name: Name, failure: Failure | None) -> PartitionResult:
    code, message = failure or (0, None)
    return PartitionResult(name.partition, code, message)
