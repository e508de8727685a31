"""DescribeCluster (versions 0-2) returns the cluster's id, its controller and its brokers (KIP-700).

Each broker is listed with its endpoint for the client's listener. In version 1 a client can ask for the controllers
instead (KIP-919), which is refused because a Kafka listener describes only brokers. Version 2 includes fenced brokers
on request.
"""

from collections.abc import Collection

from msgspec import structs

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.metadata import controller_among, reachable_brokers
from api.kafka.order.request_scope import all_topics
from api.kafka.rights.needs import Remainder
from api.kafka.rights.operations import ALL_CLUSTER_OPERATIONS
from api.kafka.rights.rights import Rights
from wire.errors import ErrorCode
from wire.messages.describe_cluster import (
    BROKERS,
    CONTROLLERS,
    DescribeClusterBroker,
    DescribeClusterRequest,
    DescribeClusterResponse,
)
from wire.messages.headers import RequestHeader
from wire.messages.metadata import OPERATIONS_NOT_REQUESTED


def _needs(rights: Rights, _: int, request: DescribeClusterRequest) -> Remainder | None:
    """Require no right. If the client asks for it, put the operations that it may do on the cluster into the answer."""
    if not request.include_cluster_authorized_operations:
        return None

    def complete(answer: DescribeClusterResponse) -> DescribeClusterResponse:
        if answer.error_code:
            return answer
        return structs.replace(answer, cluster_authorized_operations=rights.cluster_operations())

    return Remainder(request, complete)


@kafka_api(needs=_needs, reads=all_topics)
def handle(caller: Caller, _: RequestHeader, request: DescribeClusterRequest) -> DescribeClusterResponse:
    asked = request.endpoint_type
    if asked != BROKERS:
        is_known = asked == CONTROLLERS
        return DescribeClusterResponse(
            error_code=ErrorCode.MISMATCHED_ENDPOINT_TYPE if is_known else ErrorCode.UNSUPPORTED_ENDPOINT_TYPE,
            error_message=f"this is an endpoint of brokers (type {BROKERS}), not of type {asked}",
            endpoint_type=BROKERS,
        )
    node = caller.listener.context.node
    reachable = reachable_brokers(caller, node.image)
    return DescribeClusterResponse(
        cluster_id=node.cluster_id,
        controller_id=controller_among(caller, reachable),
        brokers=_brokers(caller, reachable, with_fenced=request.include_fenced_brokers),
        cluster_authorized_operations=(
            ALL_CLUSTER_OPERATIONS if request.include_cluster_authorized_operations else OPERATIONS_NOT_REQUESTED
        ),
    )


def _brokers(caller: Caller, reachable: Collection[int], *, with_fenced: bool) -> list[DescribeClusterBroker]:
    found = []
    for broker_id, broker in sorted(caller.listener.context.node.image.brokers.items()):
        endpoint = caller.listener.endpoint(broker)
        if endpoint is not None and (with_fenced or broker_id in reachable):
            described = DescribeClusterBroker(
                broker_id, endpoint.host, endpoint.port, broker.rack, is_fenced=broker.fenced
            )
            found.append(described)
    return found
