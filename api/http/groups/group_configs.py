"""The settings of a group of any type: read them, and change one, or several at once (all or none).

They are metadata, so any node answers, and the group need not exist.
"""

from urllib.parse import quote

from aiohttp import web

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
from api.http.protocol.replies import json_reply, no_content
from api.http.routing.context import context_of
from api.http.routing.coordinating import group_of
from api.http.routing.declared_input import json_body_of
from api.http.routing.paths import check_cluster
from api.http.routing.resources import Links
from broker.configuration.group_configs import describe_group
from metadata.group_configs import find_config
from metadata.requests import AlterGroupConfigsRequest, ConfigChange
from wire.errors import RefusedError


class GroupConfigData(ConfigData, tag="KafkaGroupConfig"):
    group_id: str


class GroupConfigDataList(Listing, tag="KafkaGroupConfigList"):
    data: list[GroupConfigData]


def _group_id(request: web.Request) -> str:
    check_cluster(context_of(request), request)
    return group_of(request)


def _path(group_id: str) -> str:
    return f"/groups/{quote(group_id, safe='')}/configs"


def _resources(request: web.Request, group_id: str) -> list[GroupConfigData]:
    links, node = Links(request), context_of(request).node
    return [
        GroupConfigData(
            metadata=links.metadata(f"{_path(group_id)}/{entry.config.name}"),
            cluster_id=links.cluster_id,
            group_id=group_id,
            name=entry.config.name,
            value=entry.value,
            type=entry.config.type,
            is_default=entry.is_default,
            is_read_only=False,
            is_sensitive=False,
            has_effect=entry.config.has_effect,
            source=entry.source,
            documentation=entry.config.documentation,
            synonyms=synonyms_of(entry.synonyms),
        )
        for entry in describe_group(group_id, node.config, node.image)
    ]


def _config_name(request: web.Request) -> str:
    """Return the config in the path; 404, with similar names, if there is none."""
    try:
        return find_config(request.match_info["config"]).name
    except RefusedError as refused:
        raise ApiError(404, NOT_FOUND, refused.message) from None


async def list_configs(request: web.Request) -> web.Response:
    group_id = _group_id(request)
    return json_reply(Links(request).list_of(GroupConfigDataList, _path(group_id), _resources(request, group_id)))


async def get_config(request: web.Request) -> web.Response:
    group_id, name = _group_id(request), _config_name(request)
    return json_reply(next(one for one in _resources(request, group_id) if one.name == name))


async def put_config(request: web.Request) -> web.Response:
    group_id, name = _group_id(request), _config_name(request)
    return await alter(request, group_id, alteration_to(name, await json_body_of(request, ConfigValue)))


async def delete_config(request: web.Request) -> web.Response:
    group_id, name = _group_id(request), _config_name(request)
    return await alter(request, group_id, Alteration((ConfigChange(name=name, operation="DELETE"),)))


async def alter_configs(request: web.Request) -> web.Response:
    group_id = _group_id(request)
    return await alter(request, group_id, alteration_of(await json_body_of(request, AlteredConfigs)))


async def alter(request: web.Request, group_id: str, alteration: Alteration) -> web.Response:
    changes, validate_only = alteration
    wanted = AlterGroupConfigsRequest(group_id=group_id, changes=changes, validate_only=validate_only)
    await context_of(request).admin(wanted)
    return no_content()
