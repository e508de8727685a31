"""AlterConfigs (versions 0-2) replaces all configs of a resource. The configs that it omits return to their defaults.

Only old clients use it, because newer clients change single configs with IncrementalAlterConfigs. Version 1 adds the
throttle time, and version 2 is flexible.
"""

import asyncio

from api.kafka.admin.admin_calls import AdminCall
from api.kafka.admin.configs.config_resources import alter_each, configured_topics, for_configs
from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import CHANGES_MAX, AtMost
from metadata.access.acls import Operation
from metadata.requests import ConfigChange
from wire.messages.alter_configs import (
    AlterConfigsRequest,
    AlterConfigsResource,
    AlterConfigsResourceResponse,
    AlterConfigsResponse,
)
from wire.messages.headers import RequestHeader


@kafka_api(
    needs=for_configs(Operation.ALTER_CONFIGS, "responses", AlterConfigsResourceResponse),
    changes=configured_topics,
    lists=AtMost(CHANGES_MAX, "resources"),
)
def handle(caller: Caller, _: RequestHeader, request: AlterConfigsRequest) -> asyncio.Future[AlterConfigsResponse]:
    return asyncio.ensure_future(_alter(caller, request))


async def _alter(caller: Caller, request: AlterConfigsRequest) -> AlterConfigsResponse:
    results = await alter_each(
        AdminCall(caller), request.resources, _changes, replaces=True, validate_only=request.validate_only
    )
    return AlterConfigsResponse(responses=[AlterConfigsResourceResponse(*result) for result in results])


def _changes(resource: AlterConfigsResource) -> list[ConfigChange]:
    return [ConfigChange(name=config.name, value=config.value) for config in resource.configs]
