"""The routes for backups and migrations, which export and import the registry with its ids and get its highest id."""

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
    """The page to return: the `next_page` of the previous answer. Leave it out for the first page."""


class ImportQuery(Query):
    validate_only: bool = False
    """Only check whether this part of a registry can be imported, and change nothing."""


class RegistryPage(Answer):
    part: RegistryPart
    next_page: str | None
    """The value of the parameter `page` for the next page, or null on the last page."""


class RegistryImport(Answer):
    added_versions: int
    """How many of the imported versions the registry did not have yet."""


class HighestSchemaId(Answer):
    highest_id: int
    """The highest id that the registry has used, or 0 in a new registry. A new schema gets the next id."""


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
