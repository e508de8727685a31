"""The routes that read the settings of a group of any type, and change one setting or several at once (all or none).

The settings are metadata, so any node answers, and the group need not exist. Only the presets of a share group are
stored with the group, so the node asks the coordinator for them.
"""

from typing import Final
from urllib.parse import quote

from aiohttp import web

from api.http.access.needs import NAME_DEAD_LETTERS
from api.http.access.rights import client_rights
from api.http.protocol.answers import Listing
from api.http.protocol.config_changes import (
    Alteration,
    ConfigData,
)
from api.http.routing.config_routes import ConfigRoutes, fields_of
from api.http.routing.context import context_of
from api.http.routing.coordinating import group_of
from api.http.routing.paths import check_cluster
from api.http.routing.resources import Links
from broker.configuration.group_configs import describe_group
from broker.node import Node
from metadata.group_configs import find_config, topic_to_write
from metadata.requests import AlterGroupConfigsRequest


class GroupConfigData(ConfigData, tag="KafkaGroupConfig"):
    group_id: str


class GroupConfigDataList(Listing, tag="KafkaGroupConfigList"):
    data: list[GroupConfigData]


class GroupConfigs(ConfigRoutes[str]):
    listing = GroupConfigDataList
    find_config = staticmethod(find_config)

    async def owner(self, request: web.Request) -> str:
        check_cluster(context_of(request), request)
        return group_of(request)

    def path(self, owner: str, /) -> str:
        return f"/groups/{quote(owner, safe='')}/configs"

    async def settings(self, request: web.Request, owner: str) -> list[GroupConfigData]:
        links, node, path = Links(request), context_of(request).node, self.path(owner)
        name = request.match_info.get("config")
        presets = await node.shares.presets_of(owner, [] if name is None else [name])
        entries = describe_group(owner, presets, node.config, node.image)
        return [GroupConfigData(group_id=owner, **fields_of(links, path, entry)) for entry in entries]

    def admin_request(self, node: Node, /, owner: str, alteration: Alteration) -> AlterGroupConfigsRequest:
        changes, validate_only = alteration
        own = node.image.group_configs.get(owner, {})
        # Brokers write dead letters without a client, so the right to write is checked when their topic is named.
        for change in changes:
            text = None if change.operation == "DELETE" else change.value
            if (topic := topic_to_write(owner, own, change.name, text)) is not None:
                client_rights().require(NAME_DEAD_LETTERS, topic)
        return AlterGroupConfigsRequest(group_id=owner, changes=changes, validate_only=validate_only)


of_group: Final = GroupConfigs()
