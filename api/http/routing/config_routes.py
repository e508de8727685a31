"""The five routes that read and change the settings of a resource: a topic, a group, a broker, or all brokers.

Each kind of resource has a subclass of `ConfigRoutes`, and its route table lists the handlers of that subclass.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from typing import Any, Generic, TypeVar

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
from api.http.protocol.query import SHOWN_MAX
from api.http.protocol.replies import json_reply, no_content
from api.http.routing.context import context_of
from api.http.routing.declared_input import json_body_of
from api.http.routing.resources import Links
from broker.node import Node
from metadata.requests import AdminRequest, ConfigChange
from metadata.topic_configs import ConfigEntry, TopicConfig
from wire.errors import RefusedError

Owner = TypeVar("Owner")
"""The type that identifies the resource whose settings are meant: a topic, a group's id or a broker's id."""


class ConfigRoutes(ABC, Generic[Owner]):
    """The handlers that list, get, set, delete and alter the settings of one kind of resource."""

    listing: type[Listing]
    """The type of the answer that lists the settings."""
    find_config: Callable[[str], TopicConfig] | None = None
    """A function that returns a setting's declaration by name, or raises RefusedError with a list of similar names.

    It is None for resources whose setting names only the controller checks.
    """

    @abstractmethod
    async def owner(self, request: web.Request) -> Owner:
        """Return the resource that the request's path names. Raises ApiError if there is no such resource."""

    @abstractmethod
    def path(self, owner: Owner, /) -> str:
        """Return the URL path of the resource's settings, relative to the cluster's URL."""

    @abstractmethod
    async def settings(self, request: web.Request, owner: Owner) -> Sequence[ConfigData]:
        """Return all settings of the resource, in the form in which the client gets them."""

    @abstractmethod
    def admin_request(self, node: Node, /, owner: Owner, alteration: Alteration) -> AdminRequest:
        """Return the request that asks the controller to make these changes to the resource's settings."""

    async def list_configs(self, request: web.Request) -> web.Response:
        owner = await self.owner(request)
        settings = await self.settings(request, owner)
        return json_reply(Links(request).list_of(self.listing, self.path(owner), settings))

    async def get_config(self, request: web.Request) -> web.Response:
        owner, name = await self.owner(request), self._name(request)
        for setting in await self.settings(request, owner):
            if setting.name == name:
                return json_reply(setting)
        raise ApiError(404, NOT_FOUND, f"{self.missing_text(owner)} {name[:SHOWN_MAX]!r}")

    def missing_text(self, _: Owner, /) -> str:
        """Return the start of the 404 message for a setting that `settings` does not list. The name is appended."""
        return "there is no setting"

    async def put_config(self, request: web.Request) -> web.Response:
        owner, name = await self.owner(request), self._name(request)
        return await self.alter(request, owner, alteration_to(name, await json_body_of(request, ConfigValue)))

    async def delete_config(self, request: web.Request) -> web.Response:
        owner, name = await self.owner(request), self._name(request)
        return await self.alter(request, owner, Alteration((ConfigChange(name=name, operation="DELETE"),)))

    async def alter_configs(self, request: web.Request) -> web.Response:
        owner = await self.owner(request)
        return await self.alter(request, owner, alteration_of(await json_body_of(request, AlteredConfigs)))

    async def alter(self, request: web.Request, owner: Owner, alteration: Alteration) -> web.Response:
        context = context_of(request)
        await context.admin(self.admin_request(context.node, owner, alteration))
        return no_content()

    def _name(self, request: web.Request) -> str:
        """Return the name of the setting in the request's path.

        Raises ApiError (404) with similar names if `find_config` does not know the setting.
        """
        name = request.match_info["config"]
        try:
            return name if self.find_config is None else self.find_config(name).name
        except RefusedError as refused:
            raise ApiError(404, NOT_FOUND, refused.message) from None


def fields_of(links: Links, path: str, entry: ConfigEntry) -> dict[str, Any]:
    """Return the keyword arguments that build a `ConfigData` for one setting of a topic or a group."""
    config = entry.config
    return {
        "metadata": links.metadata(f"{path}/{config.name}"),
        "cluster_id": links.cluster_id,
        "name": config.name,
        "value": entry.value,
        "type": config.type,
        "is_default": entry.is_default,
        "is_read_only": False,
        "is_sensitive": False,
        "has_effect": config.has_effect,
        "source": entry.source,
        "documentation": config.documentation,
        "synonyms": synonyms_of(entry.synonyms),
    }
