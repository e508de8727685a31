"""The settings of brokers: of one, of each, and those set for all brokers; changes to the dynamic ones.

Only a broker itself knows its configuration file, so the node that is asked forwards the request to it.
"""

import asyncio
from collections.abc import Sequence
from typing import Any, Final, Literal, TypeVar

import msgspec
from aiohttp import web
from msgspec import Struct

from api.http.cluster.brokers import find_broker
from api.http.protocol.answers import Listing
from api.http.protocol.config_changes import (
    Alteration,
    AlteredConfigs,
    ConfigData,
    ConfigValue,
    alteration_of,
    alteration_to,
    synonyms_of,
)
from api.http.protocol.errors import NOT_FOUND, RETRIABLE, ApiError, StaleRouteError
from api.http.protocol.query import SHOWN_MAX
from api.http.protocol.replies import body_reply, json_reply, no_content
from api.http.routing.context import context_of
from api.http.routing.declared_input import json_body_of
from api.http.routing.forwarding import RelayedRequest
from api.http.routing.paths import check_cluster, is_forwarded
from api.http.routing.resources import Links
from broker.configuration.broker_configs import BrokerConfigEntry, describe_broker, describe_cluster_wide
from broker.configuration.restart_settings import without_settled
from metadata.broker_settings import CLUSTER_WIDE, DYNAMIC_SETTINGS
from metadata.image import Broker
from metadata.requests import AlterBrokerConfigsRequest, ConfigChange
from metadata.topic_configs import ConfigSource, ConfigType

C = TypeVar("C", bound=ConfigData)
ASK_TIMEOUT_S: Final = 5.0
"""For another broker's settings, which it has in memory."""


class BrokerConfigData(ConfigData, tag="KafkaBrokerConfig"):
    broker_id: int


class BrokerConfigDataList(Listing, tag="KafkaBrokerConfigList"):
    data: list[BrokerConfigData]


class ClusterConfigData(ConfigData, tag="KafkaClusterConfig"):
    """A setting for all brokers. What is set for a single broker goes before it."""

    config_type: Literal["BROKER"] = "BROKER"


class ClusterConfigDataList(Listing, tag="KafkaClusterConfigList"):
    data: list[ClusterConfigData]


class _OtherBroker(Struct):
    """What this node reads of another broker's answer: its settings stay as that broker wrote them."""

    data: list[msgspec.Raw]


_decoder: Final = msgspec.json.Decoder(_OtherBroker)


async def list_configs(request: web.Request) -> web.Response:
    """Return all settings of one broker."""
    broker = find_broker(request)
    if broker.broker_id != context_of(request).node.broker_id:
        return body_reply(await _relay(request, broker, request.rel_url.raw_path))
    links, path = Links(request), f"/brokers/{broker.broker_id}/configs"
    return json_reply(links.list_of(BrokerConfigDataList, path, _own_settings(request)))


async def list_all_configs(request: web.Request) -> web.Response:
    """Return all settings of each broker in service."""
    context = context_of(request)
    check_cluster(context, request)
    brokers = [broker for _, broker in sorted(context.node.image.brokers.items()) if not broker.fenced]
    found = await asyncio.gather(*(_settings_of(request, broker) for broker in brokers))
    data = [setting for settings in found for setting in settings]
    return json_reply(Links(request).list_of(BrokerConfigDataList, "/brokers/-/configs", data))


async def get_config(request: web.Request) -> web.Response:
    broker = find_broker(request)
    if broker.broker_id != context_of(request).node.broker_id:
        return body_reply(await _relay(request, broker, request.rel_url.raw_path))
    name = request.match_info["config"]
    return json_reply(_find(name, _own_settings(request), f"broker {broker.broker_id} has no setting"))


async def list_cluster_configs(request: web.Request) -> web.Response:
    """Return the dynamic settings that are set for all brokers."""
    check_cluster(context_of(request), request)
    return json_reply(Links(request).list_of(ClusterConfigDataList, "/broker-configs", _cluster_settings(request)))


async def get_cluster_config(request: web.Request) -> web.Response:
    check_cluster(context_of(request), request)
    return json_reply(_find(request.match_info["config"], _cluster_settings(request), "not set for all brokers:"))


async def put_config(request: web.Request) -> web.Response:
    """Set one setting: of the broker in the path, or of all brokers."""
    broker_id = _broker_id(request)
    wanted = await json_body_of(request, ConfigValue)
    return await _alter(request, broker_id, alteration_to(request.match_info["config"], wanted))


async def delete_config(request: web.Request) -> web.Response:
    broker_id = _broker_id(request)
    change = ConfigChange(name=request.match_info["config"], operation="DELETE")
    return await _alter(request, broker_id, Alteration((change,)))


async def alter_configs(request: web.Request) -> web.Response:
    broker_id = _broker_id(request)
    return await _alter(request, broker_id, alteration_of(await json_body_of(request, AlteredConfigs)))


def _broker_id(request: web.Request) -> int:
    if "broker_id" in request.match_info:
        return find_broker(request).broker_id
    check_cluster(context_of(request), request)
    return CLUSTER_WIDE


async def _alter(request: web.Request, broker_id: int, alteration: Alteration) -> web.Response:
    changes, validate_only = alteration
    context = context_of(request)
    wanted = AlterBrokerConfigsRequest(broker_id=broker_id, changes=changes, validate_only=validate_only)
    await context.admin(without_settled(wanted, context.node.config, context.node.image.broker_configs))
    return no_content()


def _find(name: str, settings: Sequence[C], refusal: str) -> C:
    for setting in settings:
        if setting.name == name:
            return setting
    raise ApiError(404, NOT_FOUND, f"{refusal} {name[:SHOWN_MAX]!r}")


async def _settings_of(request: web.Request, broker: Broker) -> Sequence[BrokerConfigData | msgspec.Raw]:
    """Return the settings of a broker, from it. Raises 503 if it does not answer."""
    node = context_of(request).node
    if broker.broker_id == node.broker_id:
        return _own_settings(request)
    path = f"/v3/clusters/{node.cluster_id}/brokers/{broker.broker_id}/configs"
    return _decoder.decode(await _relay(request, broker, path)).data


async def _relay(request: web.Request, broker: Broker, path: str) -> bytes:
    """Return a broker's own answer. Raises 503 if it does not answer, or if this node is not that broker either."""
    context = context_of(request)
    if is_forwarded(request):
        raise StaleRouteError(503, RETRIABLE, f"this is broker {context.node.broker_id}, not {broker.broker_id}")
    headers = {"Host": request.host}  # links must begin as in the client's request
    relayed = RelayedRequest("GET", path, headers, b"", ASK_TIMEOUT_S, is_repeatable=True)
    return (await context.forwarder.relay(broker, relayed)).body


def _own_settings(request: web.Request) -> list[BrokerConfigData]:
    links, node = Links(request), context_of(request).node
    path = f"/brokers/{node.broker_id}/configs"
    return [
        BrokerConfigData(broker_id=node.broker_id, **_fields(links, path, entry))
        for entry in describe_broker(node.config, node.image.broker_configs)
    ]


def _cluster_settings(request: web.Request) -> list[ClusterConfigData]:
    links = Links(request)
    return [
        ClusterConfigData(**_fields(links, "/broker-configs", entry))
        for entry in describe_cluster_wide(context_of(request).node.image.broker_configs)
    ]


def _fields(links: Links, path: str, entry: BrokerConfigEntry) -> dict[str, Any]:
    """Return what `ConfigData` has."""
    return {
        "metadata": links.metadata(f"{path}/{entry.name}"),
        "cluster_id": links.cluster_id,
        "name": entry.name,
        "value": entry.value,
        "type": entry.type,
        "is_default": entry.source is ConfigSource.DEFAULT,
        "is_read_only": entry.is_read_only,
        "is_sensitive": entry.type is ConfigType.PASSWORD,
        "has_effect": entry.name not in DYNAMIC_SETTINGS or DYNAMIC_SETTINGS[entry.name].config.has_effect,
        "source": entry.source,
        "documentation": entry.documentation,
        "synonyms": synonyms_of(entry.synonyms),
    }
