"""The routes that read the settings of brokers, and that change the dynamic settings of one broker or of all.

Only a broker itself knows its configuration file, so a node forwards a read of another broker's settings to that
broker.
"""

import asyncio
from collections.abc import Sequence
from typing import Any, Final, Literal

import msgspec
from aiohttp import web
from msgspec import Struct

from api.http.cluster.brokers import find_broker
from api.http.protocol.answers import Listing
from api.http.protocol.config_changes import (
    Alteration,
    ConfigData,
    synonyms_of,
)
from api.http.protocol.replies import body_reply, json_reply
from api.http.routing.config_routes import ConfigRoutes
from api.http.routing.context import context_of
from api.http.routing.forwarding import RelayedRequest
from api.http.routing.leading import check_within_reach
from api.http.routing.other_brokers import check_receiver
from api.http.routing.paths import check_cluster
from api.http.routing.public_url import address_headers
from api.http.routing.resources import Links
from broker.configuration.broker_configs import BrokerConfigEntry, describe_broker, describe_cluster_wide
from broker.configuration.restart_settings import without_settled
from broker.node import Node
from metadata.broker_settings import CLUSTER_WIDE, DYNAMIC_SETTINGS
from metadata.image import Broker
from metadata.requests import AlterBrokerConfigsRequest
from metadata.topic_configs import ConfigSource, ConfigType

ASK_TIMEOUT_S: Final = 5.0
"""How long to wait for another broker's settings, which that broker answers from memory."""


class BrokerConfigData(ConfigData, tag="KafkaBrokerConfig"):
    broker_id: int


class BrokerConfigDataList(Listing, tag="KafkaBrokerConfigList"):
    data: list[BrokerConfigData]


class ClusterConfigData(ConfigData, tag="KafkaClusterConfig"):
    """A setting for all brokers. A value that is set for a single broker overrides it."""

    config_type: Literal["BROKER"] = "BROKER"


class ClusterConfigDataList(Listing, tag="KafkaClusterConfigList"):
    data: list[ClusterConfigData]


class _OtherBroker(Struct):
    """Another broker's list of settings. The entries are not decoded, so that they reach the client unchanged."""

    data: list[msgspec.Raw]


_decoder: Final = msgspec.json.Decoder(_OtherBroker)


class ClusterConfigs(ConfigRoutes[int]):
    """The handlers for the dynamic settings that are set for all brokers together."""

    listing: type[Listing] = ClusterConfigDataList

    async def owner(self, request: web.Request) -> int:
        check_cluster(context_of(request), request)
        return CLUSTER_WIDE

    def path(self, _: int, /) -> str:
        return "/broker-configs"

    async def settings(self, request: web.Request, owner: int) -> Sequence[ConfigData]:
        links, entries = Links(request), describe_cluster_wide(context_of(request).node.image.broker_configs)
        return [ClusterConfigData(**_fields(links, self.path(owner), entry)) for entry in entries]

    def missing_text(self, _: int, /) -> str:
        return "not set for all brokers:"

    def admin_request(self, node: Node, /, owner: int, alteration: Alteration) -> AlterBrokerConfigsRequest:
        changes, validate_only = alteration
        wanted = AlterBrokerConfigsRequest(broker_id=owner, changes=changes, validate_only=validate_only)
        return without_settled(wanted, node.config, node.image.broker_configs)

    async def alter(self, request: web.Request, owner: int, alteration: Alteration) -> web.Response:
        """Make the changes. A connection above the limits on connections may change only those limits (L8)."""
        surplus = request.surplus  # type: ignore[attr-defined]  # all are of `NodeRequest`
        if surplus is not None:
            surplus.check_settings(change.name for change in alteration.changes)
        return await super().alter(request, owner, alteration)


class BrokerConfigs(ClusterConfigs):
    """The handlers for the settings of one broker. Any node can change them, but only that broker can list them."""

    listing = BrokerConfigDataList

    async def owner(self, request: web.Request) -> int:
        return find_broker(request).broker_id

    def path(self, owner: int, /) -> str:
        return f"/brokers/{owner}/configs"

    async def settings(self, request: web.Request, owner: int) -> Sequence[ConfigData]:
        links, node = Links(request), context_of(request).node
        entries = describe_broker(
            node.config, node.image.broker_configs, session_timeout_ms=node.image.session_timeout_ms
        )
        return [BrokerConfigData(broker_id=owner, **_fields(links, self.path(owner), entry)) for entry in entries]

    def missing_text(self, owner: int, /) -> str:
        return f"broker {owner} has no setting"

    async def list_configs(self, request: web.Request) -> web.Response:
        relayed = await _from_other_broker(request)
        return await super().list_configs(request) if relayed is None else relayed

    async def get_config(self, request: web.Request) -> web.Response:
        relayed = await _from_other_broker(request)
        return await super().get_config(request) if relayed is None else relayed


of_cluster: Final = ClusterConfigs()
of_broker: Final = BrokerConfigs()


async def _from_other_broker(request: web.Request) -> web.Response | None:
    """Forward the request to the broker that the path names and return its answer. Return None if it is this broker."""
    broker = find_broker(request)
    if broker.broker_id == context_of(request).node.broker_id:
        return None
    return body_reply(await _relay(request, broker, request.rel_url.raw_path))


async def list_all_configs(request: web.Request) -> web.Response:
    """Answer with all settings of each broker that is in service."""
    context = context_of(request)
    check_cluster(context, request)
    brokers = [broker for _, broker in sorted(context.node.image.brokers.items()) if not broker.fenced]
    found = await asyncio.gather(*(_settings_of(request, broker) for broker in brokers))
    data = [setting for settings in found for setting in settings]
    return json_reply(Links(request).list_of(BrokerConfigDataList, "/brokers/-/configs", data))


async def _settings_of(request: web.Request, broker: Broker) -> Sequence[ConfigData | msgspec.Raw]:
    """Return a broker's settings, asking the broker if it is another node. Raise 503 if it does not answer."""
    node = context_of(request).node
    if broker.broker_id == node.broker_id:
        return await of_broker.settings(request, broker.broker_id)
    path = f"/v3/clusters/{node.cluster_id}/brokers/{broker.broker_id}/configs"
    return _decoder.decode(await _relay(request, broker, path)).data


async def _relay(request: web.Request, broker: Broker, path: str) -> bytes:
    """Send a GET for `path` to another broker, and return the body of its answer.

    Raise 503 if the broker does not answer, or if the request was already forwarded here and was meant for that broker.
    """
    check_receiver(request, broker)
    check_within_reach(context_of(request), broker)
    relayed = RelayedRequest("GET", path, address_headers(request), b"", ASK_TIMEOUT_S, is_repeatable=True)
    return (await context_of(request).forwarder.relay(broker, relayed)).body


def _fields(links: Links, path: str, entry: BrokerConfigEntry) -> dict[str, Any]:
    """Return the fields of `ConfigData` for one setting of a broker."""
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
