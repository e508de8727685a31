"""The routes for backups and migrations, which export and import the registry with its ids and get its highest id."""

from aiohttp import web

from api.http.access.needs import ALTER_CLUSTER, ALTER_CONFIGS, LOGIN
from api.http.protocol.answers import Answer
from api.http.protocol.query import Query
from api.http.routing.consequences import (
    NO_CONSEQUENCES,
)
from api.http.routing.path_templates import CLUSTER
from api.http.schemas.registry_requests import ask, audited_change, registry_route
from broker.schemas import calls
from schemas.copies import RegistryPart


class ExportQuery(Query):
    page: str | None = None
    """The page to return: the `next_page` of the previous response. Leave it out for the first page."""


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


@registry_route("GET", CLUSTER + "/schemas:highest-id", "getKraftHighestSchemaId", needs=LOGIN, media_types=())
async def get_highest_id(request: web.Request) -> HighestSchemaId:
    """Get the highest schema id that may be in use."""
    return HighestSchemaId(highest_id=await ask(request, calls.GetHighestSchemaId()))


@registry_route("GET", CLUSTER + "/schemas:export", "exportKraftSchemas", needs=ALTER_CLUSTER, media_types=())
async def get_export(request: web.Request, query: ExportQuery) -> RegistryPage:
    """Export the whole registry, in pages."""
    exported = await ask(request, calls.ExportRegistry(query.page))
    return RegistryPage(part=exported.part, next_page=exported.next_page)


@registry_route(
    "POST",
    CLUSTER + "/schemas:import",
    "importKraftSchemas",
    needs=ALTER_CONFIGS,
    consequences=NO_CONSEQUENCES,
    example={
        "schemas": [{"schema_id": 100, "source": {"schema_type": "AVRO", "text": '"string"'}}],
        "versions": [{"subject": "orders-key", "version": 1, "schema_id": 100}],
    },
    media_types=(),
)
async def post_import(request: web.Request, query: ImportQuery, body: RegistryPart) -> RegistryImport:
    """Add schemas with their ids and versions.

    Nothing is added if an id or a version means another schema here.
    """
    with audited_change("import schemas", count=len(body.versions)) as change:
        if query.validate_only:
            change.clear()
        added = await ask(request, calls.ImportRegistry(body, query.validate_only))
    return RegistryImport(added_versions=added)
