"""What the routes share that read and change the settings of a topic, a group, a broker, or all brokers."""

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Sequence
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
from api.http.routing.consequences import (
    Proposal,
    ProposedRequest,
)
from api.http.routing.context import context_of
from api.http.routing.resources import Links
from broker.node import Node
from metadata.requests import AdminRequest, ConfigChange
from metadata.topic_configs import ConfigEntry, TopicConfig
from wire.errors import RefusedError

Owner = TypeVar("Owner")
"""The type that identifies the resource whose settings are meant: a topic, a group's id or a broker's id."""
Data = TypeVar("Data", bound=ConfigData)
L = TypeVar("L", bound=Listing)


class ConfigRoutes(ABC, Generic[Owner, Data]):
    """Lists, gets, sets, deletes and alters the settings of one kind of resource."""

    find_config: Callable[[str], TopicConfig] | None = None
    """A function that returns a setting's declaration by name, or raises RefusedError with a list of similar names.

    It is None for resources whose setting names only the controller checks.
    """

    @abstractmethod
    def path(self, owner: Owner, /) -> str:
        """Return the URL path of the resource's settings, relative to the cluster's URL."""

    @abstractmethod
    async def settings(self, request: web.Request, owner: Owner) -> Sequence[Data]:
        """Return all settings of the resource, in the form in which the client gets them."""

    @abstractmethod
    def admin_request(self, node: Node, /, owner: Owner, alteration: Alteration) -> AdminRequest:
        """Return the request that asks the controller to make these changes to the resource's settings."""

    @abstractmethod
    async def proposal(self, proposed: ProposedRequest, changes: tuple[ConfigChange, ...]) -> Proposal:
        """Return these changes of the resource that the path names, in the form in which the judge takes them."""

    async def alter_consequences(self, proposed: ProposedRequest) -> AsyncIterator[Proposal]:
        changes, validate_only = alteration_of(await proposed.body(AlteredConfigs))
        if not validate_only:
            yield await self.proposal(proposed, changes)

    async def put_consequences(self, proposed: ProposedRequest) -> AsyncIterator[Proposal]:
        alteration = alteration_to(proposed.parameters["config"], await proposed.body(ConfigValue))
        yield await self.proposal(proposed, alteration.changes)

    async def delete_consequences(self, proposed: ProposedRequest) -> AsyncIterator[Proposal]:
        yield await self.proposal(proposed, (ConfigChange(name=proposed.parameters["config"], operation="DELETE"),))

    async def list_all(self, request: web.Request, kind: type[L], owner: Owner) -> L:
        return Links(request).list_of(kind, self.path(owner), await self.settings(request, owner))

    async def get(self, request: web.Request, owner: Owner) -> Data:
        name = self._name(request)
        for setting in await self.settings(request, owner):
            if setting.name == name:
                return setting
        raise ApiError(404, NOT_FOUND, f"{self.missing_text(owner)} {name[:SHOWN_MAX]!r}")

    def missing_text(self, _: Owner, /) -> str:
        """Return the start of the 404 message for a setting that `settings` does not list. The name is appended."""
        return "there is no setting"

    async def put(self, request: web.Request, owner: Owner, value: ConfigValue) -> None:
        await self.apply(request, owner, alteration_to(self._name(request), value))

    async def delete(self, request: web.Request, owner: Owner) -> None:
        await self.apply(request, owner, Alteration((ConfigChange(name=self._name(request), operation="DELETE"),)))

    async def alter(self, request: web.Request, owner: Owner, changes: AlteredConfigs) -> None:
        await self.apply(request, owner, alteration_of(changes))

    async def apply(self, request: web.Request, owner: Owner, alteration: Alteration) -> None:
        context = context_of(request)
        await context.admin(self.admin_request(context.node, owner, alteration))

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
