"""Builds the parts that all resources of the v3 API have: their metadata, their links and the lists of them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, TypeVar
from urllib.parse import quote, urlencode

from api.http.protocol.answers import Listing, ListMetadata, Relationship, ResourceMetadata
from api.http.protocol.long_lists import ListReply, list_reply
from api.http.routing.context import context_of
from api.http.routing.public_url import public_url

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from aiohttp import web

L = TypeVar("L", bound=Listing)


class Links:
    """Builds the URLs in one answer from the address that the client has used.

    Each `path` is relative to the cluster's URL.
    """

    __slots__ = ("_base", "_request", "cluster_id", "clusters_url")

    def __init__(self, request: web.Request) -> None:
        context = context_of(request)
        self._request = request
        self.cluster_id = context.node.cluster_id
        self.clusters_url = f"{public_url(request)}/v3/clusters"
        self._base = f"{self.clusters_url}/{self.cluster_id}"

    def url(self, path: str) -> str:
        return self._base + path

    def relationship(self, path: str) -> Relationship:
        return Relationship(related=self._base + path)

    def metadata(self, path: str) -> ResourceMetadata:
        """Return the URL and the resource name of the resource at `path`.

        The name is made from the path: for `/topics/a/partitions/0` it ends in `/topic=a/partition=0`.
        """
        steps = path.strip("/").split("/") if path.strip("/") else []
        named = "".join(
            f"/{noun.removesuffix('s')}={name}" for noun, name in zip(steps[::2], steps[1::2], strict=False)
        )
        return ResourceMetadata(self=self._base + path, resource_name=f"crn:///kafka={self.cluster_id}{named}")

    def list_of(
        self, kind: type[L], path: str, data: Sequence[Any], *, following: str | None = None, **fields: list[str]
    ) -> L:
        """Build a list resource, or one page of it. `following` is the path of the next page, if there is one.

        A `PartialListing` gets its `unanswered` in `fields`.
        """
        metadata = ListMetadata(self=self._base + path, next=None if following is None else self._base + following)
        return kind(metadata=metadata, data=list(data), **fields)

    async def reply(
        self, kind: type[L], path: str, data: Iterable[Any], *, following: str | None = None, **fields: list[str]
    ) -> ListReply[L]:
        """Answer with a list resource that may be long. `data` is encoded in steps, and must not raise."""
        return await list_reply(self._request, self.list_of(kind, path, (), following=following, **fields), data)


def next_path(path: str, request: web.Request, after: str) -> str:
    """Return the path and query of the next page, which begins after the entry `after` and has the same filters."""
    return f"{path}?{urlencode({**request.query, 'after': after}, quote_via=quote, safe='/')}"
