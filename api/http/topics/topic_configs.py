"""The configs of topics: read them, and change one, or several at once (all or none)."""

import asyncio
from typing import Annotated, Final

from aiohttp import web
from msgspec import UNSET, Meta, UnsetType

from api.http.access.rights import client_rights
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
from api.http.protocol.errors import NOT_FOUND, ApiError
from api.http.protocol.query import Query
from api.http.protocol.replies import json_reply, no_content
from api.http.routing.context import context_of
from api.http.routing.declared_input import json_body_of, query_of
from api.http.routing.paths import check_cluster, find_topic
from api.http.routing.resources import Links, next_path
from broker.configuration.config_warnings import warning_of
from metadata.access.acls import ResourceType
from metadata.broker_settings import dynamic_topic_defaults
from metadata.image import Topic
from metadata.requests import AlterConfigsRequest, ConfigChange
from metadata.topic_configs import ConfigEntry, ConfigSource, describe, find_config
from wire.errors import RefusedError

TOPICS_DEFAULT: Final = 100
TOPICS_MAX: Final = 200
"""A page of the configs of all topics; larger limits are capped. A topic takes about 25 KB."""


class TopicConfigsQuery(Query):
    limit: Annotated[int, Meta(ge=1)] = TOPICS_DEFAULT
    """How many topics a page has; at most 200."""
    after: str = ""
    """The last topic of the previous page."""


class TopicConfigData(ConfigData, tag="KafkaTopicConfig"):
    topic_name: str
    warning: str | UnsetType = UNSET
    """Why the value does not have its full effect."""


class TopicConfigDataList(Listing, tag="KafkaTopicConfigList"):
    data: list[TopicConfigData]


def _resource(request: web.Request, links: Links, topic: Topic, entry: ConfigEntry) -> TopicConfigData:
    config = entry.config
    warning = warning_of(entry, context_of(request).node.config)
    if not config.has_effect and entry.source is ConfigSource.TOPIC:
        warning = config.documentation
    return TopicConfigData(
        metadata=links.metadata(f"/topics/{topic.name}/configs/{config.name}"),
        cluster_id=links.cluster_id,
        topic_name=topic.name,
        name=config.name,
        value=entry.value,
        type=config.type,
        is_default=entry.is_default,
        is_read_only=False,
        is_sensitive=False,
        has_effect=config.has_effect,
        source=entry.source,
        documentation=config.documentation,
        synonyms=synonyms_of(entry.synonyms),
        warning=UNSET if warning is None else warning,
    )


def _entries(request: web.Request, topic: Topic) -> list[ConfigEntry]:
    node = context_of(request).node
    return describe(topic.configs, node.config.topic_defaults, dynamic_topic_defaults(node.image.broker_configs))


async def list_configs(request: web.Request) -> web.Response:
    topic = await find_topic(context_of(request), request)
    links = Links(request)
    data = [_resource(request, links, topic, entry) for entry in _entries(request, topic)]
    return json_reply(links.list_of(TopicConfigDataList, f"/topics/{topic.name}/configs", data))


async def list_all_configs(request: web.Request) -> web.Response:
    """Return the configs of all topics that the client may see, some topics a page."""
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
        data += [_resource(request, links, topic, entry) for entry in _entries(request, topic)]
        await asyncio.sleep(0)  # other requests go on between two topics
    path = "/topics/-/configs"
    following = next_path(path, request, topics[limit - 1].name) if len(topics) > limit else None
    return json_reply(links.list_of(TopicConfigDataList, path, data, following=following))


def _config_name(request: web.Request) -> str:
    """Return the config in the path; 404, with similar names, if there is none."""
    name = request.match_info["config"]
    try:
        return find_config(name).name
    except RefusedError as refused:
        raise ApiError(404, NOT_FOUND, refused.message) from None


async def get_config(request: web.Request) -> web.Response:
    topic = await find_topic(context_of(request), request)
    name = _config_name(request)
    entry = next(entry for entry in _entries(request, topic) if entry.config.name == name)
    return json_reply(_resource(request, Links(request), topic, entry))


async def put_config(request: web.Request) -> web.Response:
    topic = await find_topic(context_of(request), request)
    name = _config_name(request)
    return await _alter(request, topic, alteration_to(name, await json_body_of(request, ConfigValue)))


async def delete_config(request: web.Request) -> web.Response:
    topic = await find_topic(context_of(request), request)
    return await _alter(request, topic, Alteration((ConfigChange(name=_config_name(request), operation="DELETE"),)))


async def alter_configs(request: web.Request) -> web.Response:
    topic = await find_topic(context_of(request), request)
    return await _alter(request, topic, alteration_of(await json_body_of(request, AlteredConfigs)))


async def _alter(request: web.Request, topic: Topic, alteration: Alteration) -> web.Response:
    changes, validate_only = alteration
    await context_of(request).admin(AlterConfigsRequest(name=topic.name, changes=changes, validate_only=validate_only))
    return no_content()
