"""ListConfigResources (versions 0-1) lists the resources that have configs (KIP-1142).

Version 0 lists only client metrics, so its answer is always empty. Version 1 lists the resources of the requested
types, or of all types if none is named. A group is listed only if it has settings.
"""

from collections.abc import Iterable
from typing import Final

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import ListRule
from api.kafka.order.request_scope import all_topics
from api.kafka.rights.needs import for_cluster
from metadata.access.acls import Operation
from metadata.image import Image
from wire.errors import ErrorCode
from wire.messages.config_resources import BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC
from wire.messages.headers import RequestHeader
from wire.messages.list_config_resources import ConfigResource, ListConfigResourcesRequest, ListConfigResourcesResponse

TYPES: Final = (TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP)


@kafka_api(needs=for_cluster(Operation.DESCRIBE_CONFIGS), reads=all_topics, lists=ListRule())
def handle(caller: Caller, header: RequestHeader, request: ListConfigResourcesRequest) -> ListConfigResourcesResponse:
    asked = dict.fromkeys(request.resource_types or TYPES) if header.api_version else (CLIENT_METRICS,)
    if any(kind not in TYPES for kind in asked):
        return ListConfigResourcesResponse(error_code=ErrorCode.UNSUPPORTED_VERSION)
    image = caller.listener.context.node.image
    return ListConfigResourcesResponse(
        config_resources=[ConfigResource(name, kind) for kind in asked for name in _names(image, kind)]
    )


def _names(image: Image, kind: int) -> Iterable[str]:
    if kind == TOPIC:
        return sorted(image.topic_ids)
    if kind == GROUP:
        return sorted(image.group_configs)
    return map(str, sorted(image.brokers)) if kind in (BROKER, BROKER_LOGGER) else ()
