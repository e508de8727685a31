"""IncrementalAlterConfigs (versions 0-1) changes single configs of topics, brokers or groups (KIP-339).

The changes of one resource are applied all together or not at all. APPEND and SUBTRACT apply to configs that are lists.
Version 1 is flexible.
"""

import asyncio
from typing import Final, Literal

from api.kafka.admin.admin_calls import AdminCall
from api.kafka.admin.configs.config_resources import alter_each, configured_topics, for_configs
from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import CHANGES_MAX, AtMost
from metadata.access.acls import Operation
from metadata.requests import ConfigChange
from wire.errors import ErrorCode, RefusedError
from wire.messages.headers import RequestHeader
from wire.messages.incremental_alter_configs import (
    APPEND,
    DELETE,
    SET,
    SUBTRACT,
    AlterableConfig,
    AlterConfigsResource,
    AlterConfigsResourceResponse,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
)

_OPERATIONS: Final[dict[int, Literal["SET", "DELETE", "APPEND", "SUBTRACT"]]] = {
    SET: "SET",
    DELETE: "DELETE",
    APPEND: "APPEND",
    SUBTRACT: "SUBTRACT",
}


@kafka_api(
    needs=for_configs(Operation.ALTER_CONFIGS, "responses", AlterConfigsResourceResponse),
    changes=configured_topics,
    lists=AtMost(CHANGES_MAX, "resources"),
)
def handle(
    caller: Caller, _: RequestHeader, request: IncrementalAlterConfigsRequest
) -> asyncio.Future[IncrementalAlterConfigsResponse]:
    return asyncio.ensure_future(_alter(caller, request))


async def _alter(caller: Caller, request: IncrementalAlterConfigsRequest) -> IncrementalAlterConfigsResponse:
    results = await alter_each(
        AdminCall(caller), request.resources, _changes, replaces=False, validate_only=request.validate_only
    )
    return IncrementalAlterConfigsResponse(responses=[AlterConfigsResourceResponse(*result) for result in results])


def _changes(resource: AlterConfigsResource) -> list[ConfigChange]:
    return [_change(config) for config in resource.configs]


def _change(config: AlterableConfig) -> ConfigChange:
    operation = _OPERATIONS.get(config.config_operation)
    if operation is None:
        raise RefusedError(
            ErrorCode.INVALID_REQUEST, f"config_operation {config.config_operation} is unknown: 0 to 3 are known"
        )
    return ConfigChange(name=config.name, value=None if operation == "DELETE" else config.value, operation=operation)
