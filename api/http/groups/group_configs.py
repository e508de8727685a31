"""The settings of a group of any type: read them, and change one, or several at once (all or none).

They are metadata, so any node answers, and the group need not exist.
"""

from typing import Final
from urllib.parse import quote

from aiohttp import web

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
from metadata.group_configs import find_config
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

    def settings(self, request: web.Request, owner: str) -> list[GroupConfigData]:
        links, node, path = Links(request), context_of(request).node, self.path(owner)
        entries = describe_group(owner, node.config, node.image)
        return [GroupConfigData(group_id=owner, **fields_of(links, path, entry)) for entry in entries]

    def admin_request(self, _: Node, /, owner: str, alteration: Alteration) -> AlterGroupConfigsRequest:
        changes, validate_only = alteration
        return AlterGroupConfigsRequest(group_id=owner, changes=changes, validate_only=validate_only)


of_group: Final = GroupConfigs()
