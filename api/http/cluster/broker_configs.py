"""The routes that read the settings of brokers, and that change the dynamic settings of one broker or of all.

Only a broker itself knows its configuration file, so a node forwards a read of another broker's settings to that
broker.
"""

import asyncio
from collections.abc import Iterable, Sequence
from functools import partial
from typing import Any, Final, Literal

import msgspec
from aiohttp import web
from msgspec import Struct

from api.http.access.needs import ALTER_CONFIGS, DESCRIBE_CONFIGS
from api.http.forwarding.forwarder import RelayedRequest, forwarder_of
from api.http.forwarding.leading import check_within_reach
from api.http.forwarding.other_brokers import check_receiver
from api.http.forwarding.unanswered import broker_names
from api.http.protocol.answers import Answer, Listing, PartialListing, Resource
from api.http.protocol.config_changes import (
    Alteration,
    AlteredConfigs,
    ConfigData,
    ConfigValue,
    synonyms_of,
)
from api.http.routing.config_routes import ConfigRoutes, Data
from api.http.routing.consequences import (
    BrokerSettings,
    ProposedRequest,
    settings_after,
)
from api.http.routing.context import Context, context_of
from api.http.routing.declaration import route
from api.http.routing.path_templates import BROKER, CLUSTER
from api.http.routing.public_url import address_headers
from api.http.routing.resources import Links
from api.http.routing.route import SecondCopy
from broker.configuration.broker_configs import BrokerConfigEntry, describe_broker, describe_cluster_wide
from broker.configuration.restart_settings import without_settled
from broker.configuration.stated_defaults import overruled_defaults
from broker.node import Node
from metadata.access.file_access import access_files
from metadata.broker_settings import CLUSTER_WIDE, DYNAMIC_SETTINGS, validate
from metadata.file_defaults import FILE_DEFAULTS, value_in
from metadata.image import Broker
from metadata.requests import AlterBrokerConfigsRequest, ConfigChange
from metadata.topic_configs import ConfigSource, ConfigType

ASK_TIMEOUT_S: Final = 5.0
"""How long to wait for another broker's settings, which that broker answers from memory."""
FOR_ALL: Final = CLUSTER + "/broker-configs"
_A_CHANGE: Final[dict[str, Any]] = {"data": [{"name": "max.connections", "value": "5000"}]}
_A_SETTING: Final = {"config": "max.connections"}
_IF_NOT_SET: Final = {404: "the setting is not set for all brokers"}


class BrokerConfigData(ConfigData, tag="KafkaBrokerConfig"):
    broker_id: int


class BrokerConfigDataList(PartialListing, tag="KafkaBrokerConfigList"):
    data: list[BrokerConfigData]


class ClusterConfigData(ConfigData, tag="KafkaClusterConfig"):
    """A setting for all brokers. A value that is set for a single broker overrides it."""

    config_type: Literal["BROKER"] = "BROKER"


class ClusterConfigDataList(Listing, tag="KafkaClusterConfigList"):
    data: list[ClusterConfigData]


class NodeDefaultsData(Answer):
    broker_id: int
    values: dict[str, str]
    """By the key in a node's file. A key that the file lacks has its built-in default."""
    access: dict[str, str]
    """The settings that let clients in, most of them as digests."""


class FileDefaultsData(Resource, tag="KraftFileDefaults"):
    nodes: list[NodeDefaultsData]
    """The nodes that have stated their defaults, including those that are down."""


class _OtherBroker(Struct):
    """Another broker's list of settings. The entries are not decoded, so that they reach the client unchanged."""

    data: list[msgspec.Raw]


_decoder: Final = msgspec.json.Decoder(_OtherBroker)


def broker_proposal(node: Node, broker_id: int, changes: Iterable[ConfigChange]) -> BrokerSettings:
    own = node.image.broker_configs.get(broker_id, {})
    return BrokerSettings(broker_id, settings_after(own, changes, partial(validate, broker_id=broker_id)))


class _DynamicConfigs(ConfigRoutes[int, Data]):
    """Changes the dynamic settings of one broker, or of all brokers if the owner is `CLUSTER_WIDE`."""

    def admin_request(self, node: Node, /, owner: int, alteration: Alteration) -> AlterBrokerConfigsRequest:
        changes, validate_only = alteration
        wanted = AlterBrokerConfigsRequest(broker_id=owner, changes=changes, validate_only=validate_only)
        return without_settled(wanted, node.config, node.image.broker_configs)

    async def proposal(self, proposed: ProposedRequest, changes: tuple[ConfigChange, ...]) -> BrokerSettings:
        owner = proposed.number("broker_id") if "broker_id" in proposed.parameters else CLUSTER_WIDE
        return broker_proposal(
            proposed.node, owner, self.admin_request(proposed.node, owner, Alteration(changes)).changes
        )

    async def apply(self, request: web.Request, owner: int, alteration: Alteration) -> None:
        """Make the changes. A connection above the limits on connections may change only those limits (L8)."""
        overflow = request.overflow  # type: ignore[attr-defined]  # all are of `NodeRequest`
        if overflow is not None:
            overflow.check_settings(change.name for change in alteration.changes)
        await super().apply(request, owner, alteration)


class ClusterConfigs(_DynamicConfigs[ClusterConfigData]):
    """The dynamic settings that are set for all brokers together."""

    def path(self, _: int, /) -> str:
        return "/broker-configs"

    async def settings(self, request: web.Request, owner: int) -> list[ClusterConfigData]:
        links = Links(request)
        entries = describe_cluster_wide(context_of(request).node.image.broker_configs)
        return [ClusterConfigData(**_fields(links, self.path(owner), entry)) for entry in entries]

    def missing_text(self, _: int, /) -> str:
        return "not set for all brokers:"


class BrokerConfigs(_DynamicConfigs[BrokerConfigData]):
    """The settings of one broker. Any node can change them, but only that broker can list them."""

    def path(self, owner: int, /) -> str:
        return f"/brokers/{owner}/configs"

    async def settings(self, request: web.Request, owner: int) -> list[BrokerConfigData]:
        links = Links(request)
        node = context_of(request).node
        entries = describe_broker(
            node.config,
            node.image.broker_configs,
            session_timeout_ms=node.image.session_timeout_ms,
            overruled=overruled_defaults(node.config, node.image),
        )
        return [BrokerConfigData(broker_id=owner, **_fields(links, self.path(owner), entry)) for entry in entries]

    def missing_text(self, owner: int, /) -> str:
        return f"broker {owner} has no setting"


of_cluster: Final = ClusterConfigs()
of_broker: Final = BrokerConfigs()


@route("GET", CLUSTER + "/brokers/-/configs", "listKafkaAllBrokerConfigs", needs=DESCRIBE_CONFIGS)
async def list_all_configs(request: web.Request, context: Context) -> BrokerConfigDataList:
    """List the settings of each online broker."""
    brokers = [broker for _, broker in sorted(context.node.image.brokers.items()) if not broker.fenced]
    offline = broker_names(broker.broker_id for broker in context.node.image.brokers.values() if broker.fenced)
    found = await asyncio.gather(*(_settings_of(request, broker) for broker in brokers))
    data = [setting for settings in found for setting in settings]
    return Links(request).list_of(BrokerConfigDataList, "/brokers/-/configs", data, unanswered=offline)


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
    return (await forwarder_of(context_of(request)).relay(broker, relayed)).body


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


@route("GET", CLUSTER + "/file-defaults", "getKraftFileDefaults", needs=DESCRIBE_CONFIGS)
async def get_file_defaults(request: web.Request, context: Context) -> FileDefaultsData:
    """Show the defaults in each node's file that can cost records, and its access settings.

    Where the defaults differ, the most cautious value is in force on all nodes.
    """
    links = Links(request)
    statements = context.node.image.file_defaults
    access = access_files(statements)
    nodes = [
        NodeDefaultsData(
            broker_id=node_id,
            values={default.key: value_in(file, name) for name, default in FILE_DEFAULTS.items()},
            access=dict(access.get(node_id, {})),
        )
        for node_id, file in sorted(statements.items())
    ]
    return FileDefaultsData(metadata=links.metadata("/file-defaults"), cluster_id=links.cluster_id, nodes=nodes)


@route("GET", BROKER + "/configs", "listKafkaBrokerConfigs", needs=DESCRIBE_CONFIGS)
async def list_configs(request: web.Request, context: Context, broker: Broker) -> BrokerConfigDataList | msgspec.Raw:
    """List the settings of a broker."""
    if broker.broker_id != context.node.broker_id:
        return msgspec.Raw(await _relay(request, broker, request.rel_url.raw_path))
    return await of_broker.list_all(request, BrokerConfigDataList, broker.broker_id)


@route(
    "POST",
    BROKER + "/configs:alter",
    "updateKafkaBrokerConfigs",
    needs=ALTER_CONFIGS,
    second_copy=SecondCopy.HARMLESS,
    consequences=of_broker.alter_consequences,
    example=_A_CHANGE,
)
async def alter_configs(request: web.Request, broker: Broker, body: AlteredConfigs) -> None:
    """Change several settings of a broker while it runs, all or none."""
    await of_broker.alter(request, broker.broker_id, body)


@route(
    "GET",
    BROKER + "/configs/{config}",
    "getKafkaBrokerConfig",
    needs=DESCRIBE_CONFIGS,
    path_values=_A_SETTING,
)
async def get_config(request: web.Request, context: Context, broker: Broker) -> BrokerConfigData | msgspec.Raw:
    """Show a setting of a broker."""
    if broker.broker_id != context.node.broker_id:
        return msgspec.Raw(await _relay(request, broker, request.rel_url.raw_path))
    return await of_broker.get(request, broker.broker_id)


@route(
    "PUT",
    BROKER + "/configs/{config}",
    "updateKafkaBrokerConfig",
    needs=ALTER_CONFIGS,
    second_copy=SecondCopy.HARMLESS,
    consequences=of_broker.put_consequences,
    example={"value": "5000"},
    path_values=_A_SETTING,
)
async def put_config(request: web.Request, broker: Broker, body: ConfigValue) -> None:
    """Change a setting of a broker while it runs."""
    await of_broker.put(request, broker.broker_id, body)


@route(
    "DELETE",
    BROKER + "/configs/{config}",
    "deleteKafkaBrokerConfig",
    needs=ALTER_CONFIGS,
    second_copy=SecondCopy.HARMLESS,
    consequences=of_broker.delete_consequences,
    path_values=_A_SETTING,
)
async def delete_config(request: web.Request, broker: Broker) -> None:
    """Reset a setting of a broker to the value that applies to all brokers."""
    await of_broker.delete(request, broker.broker_id)


@route("GET", FOR_ALL, "listKafkaClusterConfigs", needs=DESCRIBE_CONFIGS)
async def list_cluster_configs(request: web.Request) -> ClusterConfigDataList:
    """List the settings that were set for all brokers at run time."""
    return await of_cluster.list_all(request, ClusterConfigDataList, CLUSTER_WIDE)


@route(
    "POST",
    FOR_ALL + ":alter",
    "updateKafkaClusterConfigs",
    needs=ALTER_CONFIGS,
    second_copy=SecondCopy.HARMLESS,
    consequences=of_cluster.alter_consequences,
    example=_A_CHANGE,
)
async def alter_cluster_configs(request: web.Request, body: AlteredConfigs) -> None:
    """Change several settings of all brokers while they run, all or none."""
    await of_cluster.alter(request, CLUSTER_WIDE, body)


@route(
    "GET",
    FOR_ALL + "/{config}",
    "getKafkaClusterConfig",
    needs=DESCRIBE_CONFIGS,
    path_values=_A_SETTING,
    errors=_IF_NOT_SET,
)
async def get_cluster_config(request: web.Request) -> ClusterConfigData:
    """Show a setting that was set for all brokers at run time."""
    return await of_cluster.get(request, CLUSTER_WIDE)


@route(
    "PUT",
    FOR_ALL + "/{config}",
    "updateKafkaClusterConfig",
    needs=ALTER_CONFIGS,
    second_copy=SecondCopy.HARMLESS,
    consequences=of_cluster.put_consequences,
    example={"value": "5000"},
    path_values=_A_SETTING,
)
async def put_cluster_config(request: web.Request, body: ConfigValue) -> None:
    """Change a setting of all brokers while they run."""
    await of_cluster.put(request, CLUSTER_WIDE, body)


@route(
    "DELETE",
    FOR_ALL + "/{config}",
    "deleteKafkaClusterConfig",
    needs=ALTER_CONFIGS,
    second_copy=SecondCopy.HARMLESS,
    consequences=of_cluster.delete_consequences,
    path_values=_A_SETTING,
)
async def delete_cluster_config(request: web.Request) -> None:
    """Reset a setting of all brokers to the value in their configuration files."""
    await of_cluster.delete(request, CLUSTER_WIDE)
