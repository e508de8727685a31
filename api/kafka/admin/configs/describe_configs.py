"""DescribeConfigs 1-4: the configs of topics, brokers and groups, with their sources and synonyms (KIP-226).

1: sources and synonyms. 2: unchanged. 3: types and documentation (KIP-569). 4: flexible.

Any broker describes topics and groups. Clients ask each broker for its own configs; the empty name selects those set
for all brokers. The only logger is `root`. Client metrics have no configs.
"""

from collections.abc import Iterable

from api.kafka.admin.admin_calls import AdminCall, failure_of, topic_by_name
from api.kafka.admin.configs.config_answers import broker_config, logger_config, topic_config
from api.kafka.admin.configs.config_resources import own_broker_id
from api.kafka.context import Caller
from broker.configuration.broker_configs import describe_broker, describe_cluster_wide
from broker.configuration.config_warnings import warning_of
from broker.configuration.group_configs import describe_group
from metadata.broker_settings import CLUSTER_WIDE, dynamic_topic_defaults
from metadata.topic_configs import describe
from wire.errors import ErrorCode, RefusedError
from wire.messages import config_resources
from wire.messages.describe_configs import (
    DescribeConfigsRequest,
    DescribeConfigsResource,
    DescribeConfigsResourceResult,
    DescribeConfigsResponse,
    DescribeConfigsResult,
)
from wire.messages.headers import RequestHeader

Results = Iterable[DescribeConfigsResourceResult]


def handle(caller: Caller, _: RequestHeader, request: DescribeConfigsRequest) -> DescribeConfigsResponse:
    call = AdminCall(caller)
    return DescribeConfigsResponse(results=[_describe(call, request, resource) for resource in request.resources])


def _describe(
    call: AdminCall, request: DescribeConfigsRequest, resource: DescribeConfigsResource
) -> DescribeConfigsResult:
    kind, name = resource.resource_type, resource.resource_name
    try:
        found = _settings(call, request, kind, name)
    except RefusedError as refused:
        failure = failure_of(refused)
        return DescribeConfigsResult(failure.code, failure.message, kind, name)
    keys = set(resource.configuration_keys or ())
    return DescribeConfigsResult(0, None, kind, name, [one for one in found if not keys or one.name in keys])


def _settings(call: AdminCall, request: DescribeConfigsRequest, kind: int, name: str) -> Results:
    with_synonyms, with_documentation = request.include_synonyms, request.include_documentation
    node = call.node
    match kind:
        case config_resources.TOPIC:
            topic = topic_by_name(call, name)
            dynamic = dynamic_topic_defaults(node.image.broker_configs)
            return [
                topic_config(
                    entry,
                    warning_of(entry, node.config),
                    with_synonyms=with_synonyms,
                    with_documentation=with_documentation,
                )
                for entry in describe(topic.configs, node.config.topic_defaults, dynamic)
            ]
        case config_resources.BROKER:
            configs = node.image.broker_configs
            is_all = own_broker_id(call, name) == CLUSTER_WIDE
            entries = describe_cluster_wide(configs) if is_all else describe_broker(node.config, configs)
            return [
                broker_config(entry, with_synonyms=with_synonyms, with_documentation=with_documentation)
                for entry in entries
            ]
        case config_resources.BROKER_LOGGER:
            if own_broker_id(call, name) == CLUSTER_WIDE:
                raise RefusedError(ErrorCode.INVALID_REQUEST, "loggers belong to one broker: name it")
            return [logger_config(node.config.log_level, with_synonyms=with_synonyms)]
        case config_resources.GROUP:
            if not name:
                raise RefusedError(ErrorCode.INVALID_REQUEST, "settings belong to one group: name it")
            return [
                topic_config(entry, None, with_synonyms=with_synonyms, with_documentation=with_documentation)
                for entry in describe_group(name, node.config, node.image)
            ]
        case config_resources.CLIENT_METRICS:
            return []
    raise RefusedError(
        ErrorCode.INVALID_REQUEST,
        f"resource_type {kind} has no settings: topics (2), brokers (4), their loggers (8), groups (32) have",
    )
