"""The routes that read and change the settings of topics. Several settings are changed either all or not at all."""

import asyncio
from typing import Annotated, Final

from aiohttp import web
from msgspec import UNSET, Meta, UnsetType

from api.http.access.rights import client_rights
from api.http.protocol.answers import Listing
from api.http.protocol.config_changes import (
    Alteration,
    ConfigData,
)
from api.http.protocol.query import Query
from api.http.protocol.replies import json_reply
from api.http.routing.config_routes import ConfigRoutes, fields_of
from api.http.routing.context import context_of
from api.http.routing.declared_input import query_of
from api.http.routing.paths import check_cluster, find_topic
from api.http.routing.resources import Links, next_path
from broker.configuration.config_warnings import warning_of
from broker.node import Node
from metadata.access.acls import ResourceType
from metadata.broker_settings import dynamic_topic_defaults
from metadata.image import Topic
from metadata.requests import AlterConfigsRequest
from metadata.topic_configs import ConfigEntry, ConfigSource, describe, find_config

TOPICS_DEFAULT: Final = 100
TOPICS_MAX: Final = 200
"""The most topics on one page of all topics' settings, each about 25 KB. A larger `limit` is lowered to this."""


class TopicConfigsQuery(Query):
    limit: Annotated[int, Meta(ge=1)] = TOPICS_DEFAULT
    """The most topics to return on one page. A value above 200 counts as 200."""
    after: str = ""
    """Continue after this topic, the last of the previous page."""


class TopicConfigData(ConfigData, tag="KafkaTopicConfig"):
    topic_name: str
    warning: str | UnsetType = UNSET
    """A warning that says why the setting's value does not have its full effect."""


class TopicConfigDataList(Listing, tag="KafkaTopicConfigList"):
    data: list[TopicConfigData]


class TopicConfigs(ConfigRoutes[Topic]):
    listing = TopicConfigDataList
    find_config = staticmethod(find_config)

    async def owner(self, request: web.Request) -> Topic:
        return await find_topic(context_of(request), request)

    def path(self, owner: Topic, /) -> str:
        return f"/topics/{owner.name}/configs"

    async def settings(self, request: web.Request, owner: Topic) -> list[TopicConfigData]:
        links, node, path = Links(request), context_of(request).node, self.path(owner)
        entries = describe(owner.configs, node.config.topic_defaults, dynamic_topic_defaults(node.image.broker_configs))
        return [
            TopicConfigData(topic_name=owner.name, warning=_warning(node, entry), **fields_of(links, path, entry))
            for entry in entries
        ]

    def admin_request(self, _: Node, /, owner: Topic, alteration: Alteration) -> AlterConfigsRequest:
        return AlterConfigsRequest(name=owner.name, changes=alteration.changes, validate_only=alteration.validate_only)


of_topic: Final = TopicConfigs()


def _warning(node: Node, entry: ConfigEntry) -> str | UnsetType:
    if not entry.config.has_effect and entry.source is ConfigSource.TOPIC:
        return entry.config.documentation
    warning = warning_of(entry, node.config)
    return UNSET if warning is None else warning


async def list_all_configs(request: web.Request) -> web.Response:
    """Answer with one page of the settings of all topics that the client may see, sorted by topic name."""
    context = context_of(request)
    check_cluster(context, request)
    query = query_of(request, TopicConfigsQuery)
    limit = min(query.limit, TOPICS_MAX)
    links, rights = Links(request), client_rights()
    topics = [one for one in context.node.image.topics.values() if one.name > query.after]
    topics = [one for one in topics if rights.may_see(ResourceType.TOPIC, one.name)]
    topics.sort(key=lambda topic: topic.name)
    data: list[TopicConfigData] = []
    for topic in topics[:limit]:
        data += await of_topic.settings(request, topic)
        # Other requests get a turn between two topics.
        await asyncio.sleep(0)
    path = "/topics/-/configs"
    following = next_path(path, request, topics[limit - 1].name) if len(topics) > limit else None
    return json_reply(links.list_of(TopicConfigDataList, path, data, following=following))
