"""The routes that read the settings of a group of any type, and change one setting or several at once (all or none).

The settings are metadata, so any node answers, and the group need not exist. Only the presets of a share group are
stored with the group, so the node asks the coordinator for them.
"""

from collections.abc import Iterable
from typing import Final
from urllib.parse import quote

from aiohttp import web

from api.http.access.needs import CREATE_DEAD_LETTERS, NAME_DEAD_LETTERS, on_group
from api.http.access.rights import client_rights
from api.http.forwarding.coordinating import group_of
from api.http.protocol.answers import Listing
from api.http.protocol.config_changes import (
    Alteration,
    AlteredConfigs,
    ConfigData,
    ConfigValue,
)
from api.http.routing.config_routes import ConfigRoutes, fields_of
from api.http.routing.consequences import (
    GroupSettings,
    ProposedRequest,
    settings_after,
)
from api.http.routing.context import context_of
from api.http.routing.declaration import route
from api.http.routing.path_templates import CLUSTER
from api.http.routing.resources import Links
from api.http.routing.route import SecondCopy
from broker.configuration.group_configs import describe_group
from broker.groups.share.settings import safe_presets
from broker.node import Node
from broker.shares.presets import UndecidedPresets
from metadata.access.acls import Operation
from metadata.dead_letter_topics import newly_named, would_be_created
from metadata.group_configs import LAST_DECLARATION, find_config, last_declaration, validate
from metadata.requests import AlterGroupConfigsRequest, ConfigChange

_DESCRIBE: Final = (on_group(Operation.DESCRIBE_CONFIGS),)
CONFIGS: Final = CLUSTER + "/groups/{group}/configs"
_ALTER: Final = (on_group(Operation.ALTER_CONFIGS),)
_A_SETTING: Final = {"config": "consumer.session.timeout.ms"}


class GroupConfigData(ConfigData, tag="KafkaGroupConfig"):
    group_id: str
    future_preset: str | None
    """The value that replaces `value` when the group becomes a queue. A Kafka client brings no retry delays."""
    is_declared: bool
    """Whether the queue's code has declared this value, so that the setting follows the next declaration."""


class GroupConfigDataList(Listing, tag="KafkaGroupConfigList"):
    data: list[GroupConfigData]


class GroupConfigs(ConfigRoutes[str, GroupConfigData]):
    find_config = staticmethod(find_config)

    def path(self, owner: str, /) -> str:
        return f"/groups/{quote(owner, safe='')}/configs"

    async def settings(self, request: web.Request, owner: str) -> list[GroupConfigData]:
        links = Links(request)
        node = context_of(request).node
        path = self.path(owner)
        name = request.match_info.get("config")
        presets = await node.shares.presets_of(owner, [] if name is None else [name])
        entries = describe_group(owner, presets, node.config, node.image)
        own = node.image.group_configs.get(owner, {})
        future = safe_presets(owner) if isinstance(presets, UndecidedPresets) else {}
        future = {key: value for key, value in future.items() if key not in own}
        declared = {key for key, value in last_declaration(own).items() if own.get(key) == value}
        return [
            GroupConfigData(
                group_id=owner,
                future_preset=future.get(entry.config.name),
                is_declared=entry.config.name in declared,
                **fields_of(links, path, entry),
            )
            for entry in entries
            if entry.config is not LAST_DECLARATION
        ]

    def admin_request(self, node: Node, /, owner: str, alteration: Alteration) -> AlterGroupConfigsRequest:
        changes, validate_only = alteration
        # Brokers write dead letters without a client, so the permissions are checked when their topic is named.
        for change in changes:
            text = None if change.operation == "DELETE" else change.value
            if (topic := newly_named(node.image, owner, change.name, text)) is not None:
                client_rights().require(NAME_DEAD_LETTERS, topic)
                if would_be_created(node.image, topic):
                    client_rights().require(CREATE_DEAD_LETTERS, topic)
        return AlterGroupConfigsRequest(group_id=owner, changes=changes, validate_only=validate_only)

    async def proposal(self, proposed: ProposedRequest, changes: tuple[ConfigChange, ...]) -> GroupSettings:
        return group_proposal(proposed.node, proposed.parameters["group"], changes)


def group_proposal(node: Node, group_id: str, changes: Iterable[ConfigChange]) -> GroupSettings:
    return GroupSettings(group_id, settings_after(node.image.group_configs.get(group_id, {}), changes, validate))


of_group: Final = GroupConfigs()


@route("GET", CONFIGS, "listKafkaGroupConfigs", needs=_DESCRIBE)
async def list_configs(request: web.Request) -> GroupConfigDataList:
    """List the settings of a group, which need not exist."""
    return await of_group.list_all(request, GroupConfigDataList, group_of(request))


@route(
    "POST",
    CONFIGS + ":alter",
    "updateKafkaGroupConfigBatch",
    needs=(*_ALTER, NAME_DEAD_LETTERS, CREATE_DEAD_LETTERS),
    second_copy=SecondCopy.HARMLESS,
    consequences=of_group.alter_consequences,
    example={"data": [{"name": "consumer.session.timeout.ms", "value": "10000"}]},
)
async def alter_configs(request: web.Request, body: AlteredConfigs) -> None:
    """Change several settings of a group, all or none."""
    await of_group.alter(request, group_of(request), body)


@route("GET", CONFIGS + "/{config}", "getKafkaGroupConfig", needs=_DESCRIBE, path_values=_A_SETTING)
async def get_config(request: web.Request) -> GroupConfigData:
    """Show a setting of a group."""
    return await of_group.get(request, group_of(request))


@route(
    "PUT",
    CONFIGS + "/{config}",
    "updateKafkaGroupConfig",
    needs=(*_ALTER, NAME_DEAD_LETTERS, CREATE_DEAD_LETTERS),
    second_copy=SecondCopy.HARMLESS,
    consequences=of_group.put_consequences,
    example={"value": "10000"},
    path_values=_A_SETTING,
)
async def put_config(request: web.Request, body: ConfigValue) -> None:
    """Change a setting of a group."""
    await of_group.put(request, group_of(request), body)


@route(
    "DELETE",
    CONFIGS + "/{config}",
    "deleteKafkaGroupConfig",
    needs=_ALTER,
    second_copy=SecondCopy.HARMLESS,
    consequences=of_group.delete_consequences,
    path_values=_A_SETTING,
)
async def delete_config(request: web.Request) -> None:
    """Reset a setting of a group to its preset or the brokers' default."""
    await of_group.delete(request, group_of(request))
