"""`/subjects` and `/compatibility`: register, look up, check, list and delete the versions of subjects."""

from aiohttp import web
from msgspec import field

from api.http.access.needs import ALTER_CONFIGS
from api.http.access.rights import client_rights
from api.http.protocol.errors import bad_request
from api.http.protocol.long_lists import array_reply
from api.http.protocol.query import LenientQuery
from api.http.protocol.replies import body_reply, json_reply
from api.http.routing.declared_input import query_of
from api.http.schemas.bodies import (
    CheckSchemaRequest,
    CompatibilityCheck,
    DeletedQuery,
    PageQuery,
    RegisterSchemaRequest,
    SchemaQuery,
    VersionQuery,
    registered_schema,
    schema_text,
)
from api.http.schemas.registry_requests import ask, audited_change, body_of, registry_of, subject_in, version_in
from api.http.schemas.schema_rights import check_references, check_version, visible_subjects
from broker.schemas import calls
from broker.schemas.calls import Deleted, Registered
from broker.schemas.client import SchemaClient
from metadata.access.acls import CLUSTER_NAME
from schemas.decisions import check_source
from schemas.errors import RegistryError
from schemas.model import LATEST, SchemaSource
from schemas.registry import subject_not_found
from schemas.subjects import ALL_CONTEXTS, DEFAULT_CONTEXT

PLAIN_TEXT = "text/plain"


class VersionsQuery(DeletedQuery):
    deleted_only: bool = field(default=False, name="deletedOnly")
    """List only the items that are soft-deleted."""

    @property
    def selection(self) -> Deleted:
        return "only" if self.deleted_only else "with" if self.deleted else "without"


class SubjectsQuery(VersionsQuery):
    subject_prefix: str = field(default="", name="subjectPrefix")
    """List only the subjects whose names begin with this prefix."""

    @property
    def prefix(self) -> str:
        return self.subject_prefix.removeprefix(ALL_CONTEXTS).removeprefix(DEFAULT_CONTEXT)


class MetadataQuery(VersionQuery):
    key: str = ""
    """The name of a metadata property that the version must have, with `value` as its value. Both may be repeated."""
    value: str = ""


class DeletionQuery(LenientQuery):
    permanent: bool = False
    """Delete for good what is soft-deleted already.

    If a schema loses its last version in this way, the records that were written with it can no longer be decoded.
    """


class CheckQuery(LenientQuery):
    verbose: bool = False
    """Include the reasons in the answer if the schema is not compatible."""


async def list_subjects(request: web.Request) -> web.StreamResponse:
    query = query_of(request, SubjectsQuery)
    subjects = await visible_subjects(await ask(request, calls.ListSubjects(query.prefix, query.selection)))
    return await array_reply(request, query.page_of(subjects))


async def list_versions(request: web.Request) -> web.StreamResponse:
    query, subject = query_of(request, VersionsQuery), subject_in(request)
    if not (versions := await ask(request, calls.ListSubjectVersions([subject], query.selection))):
        raise subject_not_found(subject)
    return json_reply([one.version for one in query.page_of(versions)])


async def _find_version(request: web.Request) -> tuple[Registered, str]:
    query, subject, version = query_of(request, VersionQuery), subject_in(request), version_in(request)
    await check_version(registry_of(request), subject, version)
    return await ask(request, calls.GetSubjectVersion(subject, version, query.deleted)), query.format


def _reply(found: Registered, form: str) -> web.Response:
    return json_reply(registered_schema(found.version, found.schema, form))


async def get_version(request: web.Request) -> web.Response:
    return _reply(*await _find_version(request))


async def get_version_text(request: web.Request) -> web.Response:
    found, form = await _find_version(request)
    return text_reply(schema_text(found.schema, form))


def text_reply(text: str) -> web.Response:
    """Answer with text that a client has supplied, such as a schema. Headers keep browsers from taking it for HTML."""
    headers = {"X-Content-Type-Options": "nosniff"}
    return body_reply(text.encode(), content_type=f"{PLAIN_TEXT}; charset=utf-8", headers=headers)


async def get_version_with_metadata(request: web.Request) -> web.Response:
    query = query_of(request, MetadataQuery)
    keys, values = (request.query.getall(name, []) for name in ("key", "value"))
    if len(keys) != len(values):
        raise bad_request("the query must have a value for each key")
    call = calls.GetSubjectVersion(subject_in(request), LATEST, query.deleted, dict(zip(keys, values, strict=True)))
    return _reply(await ask(request, call), query.format)


async def list_referring_ids(request: web.Request) -> web.Response:
    query = query_of(request, PageQuery)
    versions = await ask(request, calls.ListReferringSchemas(subject_in(request), version_in(request)))
    visible = set(await visible_subjects([one.subject for one in versions]))
    return json_reply(query.page_of(sorted({one.schema_id for one in versions if one.subject in visible})))


async def _check_given(request: web.Request, source: SchemaSource) -> SchemaSource:
    """Check a schema that the client has sent, and the client's right to read its references. Return the schema."""
    check_source(source)
    await check_references(registry_of(request), source)
    return source


async def look_up(request: web.Request) -> web.Response:
    query, subject = query_of(request, VersionQuery), subject_in(request)
    source = await _check_given(request, (await body_of(request, RegisterSchemaRequest)).source())
    return _reply(await ask(request, calls.LookUpSchema(subject, source, query.deleted)), query.format)


async def register(request: web.Request) -> web.Response:
    query, subject = query_of(request, SchemaQuery), subject_in(request)
    body = await body_of(request, RegisterSchemaRequest)
    source = await _check_given(request, body.source())
    version, schema_id = (number if number and number > 0 else None for number in (body.version, body.id))
    if schema_id is not None:
        client_rights().require(ALTER_CONFIGS[0], CLUSTER_NAME)
    guid = None if schema_id is None or body.guid is None else str(body.guid)
    call = calls.RegisterSchema(subject, source, version, schema_id, guid, body.has_empty_metadata)
    return _reply(await register_audited(registry_of(request), call), query.format)


async def register_audited(client: SchemaClient, call: calls.RegisterSchema) -> Registered:
    """Register a schema, and write the change to the audit log unless the version existed already."""
    with audited_change("register schema", subject=call.subject) as change:
        try:
            registered = await client.ask(call)
        except RegistryError:
            client.counts["refused_registrations"] += 1
            raise
        change |= {"version": registered.version.version, "id": registered.version.schema_id}
        if not registered.is_new:
            change.clear()
    return registered


async def check(request: web.Request) -> web.Response:
    query, subject = query_of(request, CheckQuery), subject_in(request)
    version = version_in(request) if "version" in request.match_info else None
    body = await body_of(request, CheckSchemaRequest)
    source = await _check_given(request, body.source())
    drafts = {name: await _check_given(request, draft) for name, draft in body.draft_sources().items()}
    problems = await ask(request, calls.CheckSchema(subject, source, version, body.has_empty_metadata, drafts))
    return json_reply(CompatibilityCheck(is_compatible=not problems, messages=problems if query.verbose else []))


async def delete(request: web.Request) -> web.Response:
    query, subject = query_of(request, DeletionQuery), subject_in(request)
    version = version_in(request) if "version" in request.match_info else None
    with audited_change("delete schemas", subject=subject, version=version, permanent=query.permanent):
        numbers = await ask(request, calls.DeleteVersions(subject, version, query.permanent))
    return json_reply(numbers if version is None else numbers[0])
