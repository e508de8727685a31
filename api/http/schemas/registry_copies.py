"""A registry with all its ids, for backups and migrations: its export, its import, and its highest id."""

from aiohttp import web

from api.http.protocol.answers import Answer
from api.http.protocol.query import Query
from api.http.protocol.replies import json_reply
from api.http.routing.context import context_of
from api.http.routing.declared_input import json_body_of, query_of
from api.http.routing.paths import check_cluster
from api.http.schemas.registry_requests import ask, audited_change
from broker.schemas import calls
from schemas.copies import RegistryPart


class ExportQuery(Query):
    page: str | None = None
    """The `next_page` of the answer before."""


class ImportQuery(Query):
    validate_only: bool = False
    """Only check that the part can be imported."""


class RegistryPage(Answer):
    part: RegistryPart
    next_page: str | None
    """null on the last page."""


class RegistryImport(Answer):
    added_versions: int
    """Those that the registry did not have yet."""


class HighestSchemaId(Answer):
    highest_id: int
    """A new schema gets the next one; 0 in a new registry."""


async def get_highest_id(request: web.Request) -> web.Response:
    check_cluster(context_of(request), request)
    return json_reply(HighestSchemaId(highest_id=await ask(request, calls.GetHighestSchemaId())))


async def get_export(request: web.Request) -> web.Response:
    check_cluster(context_of(request), request)
    exported = await ask(request, calls.ExportRegistry(query_of(request, ExportQuery).page))
    return json_reply(RegistryPage(part=exported.part, next_page=exported.next_page))


async def post_import(request: web.Request) -> web.Response:
    check_cluster(context_of(request), request)
    query, part = query_of(request, ImportQuery), await json_body_of(request, RegistryPart)
    with audited_change("import schemas", count=len(part.versions)) as change:
        if query.validate_only:
            change.clear()
        added = await ask(request, calls.ImportRegistry(part, query.validate_only))
    return json_reply(RegistryImport(added_versions=added))
