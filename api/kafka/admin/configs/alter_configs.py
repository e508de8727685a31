"""AlterConfigs 0-2: replace all configs of a resource; those that are not named return to their defaults.

1: throttle time. 2: flexible. Only old clients use it; newer ones change single configs (IncrementalAlterConfigs).
"""

import asyncio

from api.kafka.admin.admin_calls import AdminCall
from api.kafka.admin.configs.config_resources import alter_each
from api.kafka.context import Caller
from metadata.requests import ConfigChange
from wire.messages.alter_configs import (
    AlterConfigsRequest,
    AlterConfigsResource,
    AlterConfigsResourceResponse,
    AlterConfigsResponse,
)
from wire.messages.headers import RequestHeader


def handle(caller: Caller, _: RequestHeader, request: AlterConfigsRequest) -> asyncio.Future[AlterConfigsResponse]:
    return asyncio.ensure_future(_alter(caller, request))


async def _alter(caller: Caller, request: AlterConfigsRequest) -> AlterConfigsResponse:
    results = await alter_each(
        AdminCall(caller), request.resources, _changes, replaces=True, validate_only=request.validate_only
    )
    return AlterConfigsResponse(responses=[AlterConfigsResourceResponse(*result) for result in results])


def _changes(resource: AlterConfigsResource) -> list[ConfigChange]:
    return [ConfigChange(name=config.name, value=config.value) for config in resource.configs]
