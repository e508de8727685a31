"""IncrementalAlterConfigs (versions 0-1) changes single configs of topics, brokers or groups (KIP-339).

The changes of one resource are applied all together or not at all. APPEND and SUBTRACT apply to configs that are lists.
The deletions that a form sends for settings that it does not know are ignored (`unknown_to_forms.py`). Version 1 is
flexible.
"""

import asyncio
from typing import Final, Literal

from api.kafka.admin.admin_calls import AdminCall
from api.kafka.admin.configs.config_resources import Resource, alter_each, configured_topics, for_configs
from api.kafka.admin.configs.unknown_to_forms import kept_settings
from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import CHANGES_MAX, AtMost
from broker.event_log import logger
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

_log: Final = logger(api="kafka")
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
    call = AdminCall(caller)
    kept: dict[Resource, list[str]] = {}

    def changes_of(resource: AlterConfigsResource) -> list[ConfigChange]:
        names = kept_settings(call.node.image, resource)
        kept[resource.resource_type, resource.resource_name] = names
        return [_change(config) for config in resource.configs if config.name not in names]

    results = await alter_each(call, request.resources, changes_of, replaces=False, validate_only=request.validate_only)
    for code, _, kind, name in results:
        is_applied = code == ErrorCode.NONE and not request.validate_only
        if is_applied and kept[kind, name]:
            _log_kept(name, kept[kind, name])
    return IncrementalAlterConfigsResponse(responses=[AlterConfigsResourceResponse(*result) for result in results])


def _log_kept(topic: str, names: list[str]) -> None:
    _log.warning(
        "topic settings kept",
        topic=topic,
        settings=",".join(names),
        reason="their deletions carried the current values, as those of a form that does not know the settings do",
        advice="to delete such a setting, send no value with the deletion, or use kraft topic config -d",
    )


def _change(config: AlterableConfig) -> ConfigChange:
    operation = _OPERATIONS.get(config.config_operation)
    if operation is None:
        raise RefusedError(
            ErrorCode.INVALID_REQUEST, f"config_operation {config.config_operation} is unknown: 0 to 3 are known"
        )
    return ConfigChange(name=config.name, value=None if operation == "DELETE" else config.value, operation=operation)
