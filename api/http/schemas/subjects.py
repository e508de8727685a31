"""`/subjects` and `/compatibility`: register, look up, check, list and delete the versions of subjects."""

from collections.abc import AsyncIterator
from typing import Final

from aiohttp import web
from msgspec import field

from api.http.access.needs import (
    ALTER_CONFIGS,
    ALTER_SUBJECT,
    DESCRIBE_SCHEMA,
    DESCRIBE_SUBJECT,
    REGISTER_SCHEMA,
    SEE_TOPICS,
)
from api.http.access.rights import client_rights
from api.http.protocol.errors import bad_request
from api.http.protocol.long_lists import ListReply, array_reply
from api.http.protocol.query import LenientQuery
from api.http.protocol.replies import body_reply
from api.http.routing.consequences import (
    NO_CONSEQUENCES,
    Consequence,
    ProposedRequest,
    clients_stop,
    loss_now,
)
from api.http.routing.path_templates import SUBJECT
from api.http.routing.route import SecondCopy
from api.http.schemas.bodies import (
    CheckSchemaRequest,
    CompatibilityCheck,
    DeletedQuery,
    PageQuery,
    RegisteredSchema,
    RegisterSchemaRequest,
    SchemaQuery,
    VersionQuery,
    registered_schema,
    schema_text,
)
from api.http.schemas.registry_requests import (
    ask,
    audited_change,
    body_of,
    registry_of,
    registry_route,
    subject_in,
    version_in,
)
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
VERSION: Final = SUBJECT + "/versions/{version}"
_A_SCHEMA: Final = '{"type":"record","name":"Order","fields":[{"name":"id","type":"long"}]}'


class VersionsQuery(DeletedQuery):
    deleted_only: bool = field(default=False, name="deletedOnly")
    """List only the items that are soft-deleted."""

    @property
    def selection(self) -> Deleted:
        if self.deleted_only:
            return "only"
        return "with" if self.deleted else "without"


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
    """Permanently delete what is soft-deleted already.

    If a schema loses its last version in this way, the records that were written with it can no longer be decoded.
    """


class CheckQuery(LenientQuery):
    verbose: bool = False
    """Include the reasons in the response if the schema is not compatible."""


@registry_route("GET", "/subjects", "listSubjects", needs=SEE_TOPICS)
async def list_subjects(request: web.Request, query: SubjectsQuery) -> ListReply[list[str]]:
    """List the subjects."""
    subjects = await visible_subjects(await ask(request, calls.ListSubjects(query.prefix, query.selection)))
    return await array_reply(request, query.page_of(subjects))


@registry_route("GET", SUBJECT + "/versions", "listSubjectVersions", needs=DESCRIBE_SUBJECT)
async def list_versions(request: web.Request, query: VersionsQuery) -> list[int]:
    """List the versions of a subject."""
    subject = subject_in(request)
    if not (versions := await ask(request, calls.ListSubjectVersions([subject], query.selection))):
        raise subject_not_found(subject)
    return [version.version for version in query.page_of(versions)]


async def _find_version(request: web.Request, query: VersionQuery) -> Registered:
    subject = subject_in(request)
    version = version_in(request)
    await check_version(registry_of(request), subject, version)
    return await ask(request, calls.GetSubjectVersion(subject, version, query.deleted))


def _registered(found: Registered, form: str) -> RegisteredSchema:
    return registered_schema(found.version, found.schema, form)


@registry_route("GET", VERSION, "getSubjectVersion", needs=DESCRIBE_SCHEMA)
async def get_version(request: web.Request, query: VersionQuery) -> RegisteredSchema:
    """Get a version with its schema."""
    return _registered(await _find_version(request, query), query.format)


@registry_route(
    "GET", VERSION + "/schema", "getSubjectVersionText", needs=DESCRIBE_SCHEMA, answers={200: {PLAIN_TEXT: bytes}}
)
async def get_version_text(request: web.Request, query: VersionQuery) -> web.Response:
    """Get only the text of a version's schema."""
    found = await _find_version(request, query)
    return text_reply(schema_text(found.schema, query.format))


def text_reply(text: str) -> web.Response:
    """Answer with text that a client has supplied, such as a schema. Headers keep browsers from taking it for HTML."""
    headers = {"X-Content-Type-Options": "nosniff"}
    return body_reply(text.encode(), content_type=f"{PLAIN_TEXT}; charset=utf-8", headers=headers)


@registry_route("GET", SUBJECT + "/metadata", "getVersionByMetadata", needs=DESCRIBE_SUBJECT)
async def get_version_with_metadata(request: web.Request, query: MetadataQuery) -> RegisteredSchema:
    """Get the last version whose metadata has the given properties."""
    keys, values = (request.query.getall(name, []) for name in ("key", "value"))
    if len(keys) != len(values):
        raise bad_request("the query must have a value for each key")
    call = calls.GetSubjectVersion(subject_in(request), LATEST, query.deleted, dict(zip(keys, values, strict=True)))
    return _registered(await ask(request, call), query.format)


@registry_route("GET", VERSION + "/referencedby", "listReferringSchemas", needs=DESCRIBE_SUBJECT)
async def list_referring_ids(request: web.Request, query: PageQuery) -> list[int]:
    """List the ids of the schemas that refer to a version."""
    versions = await ask(request, calls.ListReferringSchemas(subject_in(request), version_in(request)))
    visible = set(await visible_subjects([version.subject for version in versions]))
    return query.page_of(sorted({version.schema_id for version in versions if version.subject in visible}))


async def _check_given(request: web.Request, source: SchemaSource) -> SchemaSource:
    """Check a schema that the client has sent, and the client's right to read its references. Return the schema."""
    check_source(source)
    await check_references(registry_of(request), source)
    return source


@registry_route(
    "POST",
    SUBJECT,
    "lookUpSchema",
    needs=DESCRIBE_SUBJECT,
    consequences=NO_CONSEQUENCES,
    only_reads=True,
    body=RegisterSchemaRequest,
    example={"schema": _A_SCHEMA},
)
async def look_up(request: web.Request, query: VersionQuery) -> RegisteredSchema:
    """Find a schema among the versions of a subject."""
    subject = subject_in(request)
    source = await _check_given(request, (await body_of(request, RegisterSchemaRequest)).source())
    return _registered(await ask(request, calls.LookUpSchema(subject, source, query.deleted)), query.format)


@registry_route(
    "POST",
    SUBJECT + "/versions",
    "registerSchema",
    needs=REGISTER_SCHEMA,
    consequences=NO_CONSEQUENCES,
    body=RegisterSchemaRequest,
    example={"schema": _A_SCHEMA},
    errors={409: "the schema is not compatible: the message has each place and reason"},
)
async def register(request: web.Request, query: SchemaQuery) -> RegisteredSchema:
    """Register a schema as the next version of a subject.

    If the subject already has the schema, nothing is added.
    """
    subject = subject_in(request)
    body = await body_of(request, RegisterSchemaRequest)
    source = await _check_given(request, body.source())
    version, schema_id = (number if number and number > 0 else None for number in (body.version, body.id))
    if schema_id is not None:
        client_rights().require(ALTER_CONFIGS[0], CLUSTER_NAME)
    guid = None if schema_id is None or body.guid is None else str(body.guid)
    call = calls.RegisterSchema(subject, source, version, schema_id, guid, body.has_empty_metadata)
    return _registered(await register_audited(registry_of(request), call), query.format)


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


@registry_route(
    "POST",
    "/compatibility" + SUBJECT + "/versions",
    "checkCompatibility",
    needs=DESCRIBE_SUBJECT,
    consequences=NO_CONSEQUENCES,
    only_reads=True,
    body=CheckSchemaRequest,
    example={"schema": _A_SCHEMA},
)
async def check_against_subject(request: web.Request, query: CheckQuery) -> CompatibilityCheck:
    """Check whether a schema could be registered."""
    return await _check(request, query)


@registry_route(
    "POST",
    "/compatibility" + VERSION,
    "checkCompatibilityWithVersion",
    needs=DESCRIBE_SUBJECT,
    consequences=NO_CONSEQUENCES,
    only_reads=True,
    body=CheckSchemaRequest,
    example={"schema": _A_SCHEMA},
)
async def check_against_version(request: web.Request, query: CheckQuery) -> CompatibilityCheck:
    """Check a schema against one version."""
    return await _check(request, query)


async def _check(request: web.Request, query: CheckQuery) -> CompatibilityCheck:
    subject = subject_in(request)
    version = version_in(request) if "version" in request.match_info else None
    body = await body_of(request, CheckSchemaRequest)
    source = await _check_given(request, body.source())
    drafts = {name: await _check_given(request, draft) for name, draft in body.draft_sources().items()}
    call = calls.CheckSchema(subject, source, version, body.has_empty_metadata, drafts, level=body.compatibility)
    problems = await ask(request, call)
    return CompatibilityCheck(is_compatible=not problems, messages=problems if query.verbose else [])


async def _deletion_consequences(proposed: ProposedRequest) -> AsyncIterator[Consequence]:
    name = f"subject {proposed.parameters['subject']}"
    if "version" in proposed.parameters:
        name = f"version {proposed.parameters['version']} of {name}"
    if proposed.query_as(DeletionQuery).permanent:
        yield loss_now(
            f"Records that were written with {name} can't be decoded, unless another subject has its schema."
        )
    else:
        yield clients_stop(f"Producers can no longer look up {name}. Its records stay readable.")


@registry_route(
    "DELETE",
    VERSION,
    "deleteSubjectVersion",
    needs=ALTER_SUBJECT,
    second_copy=SecondCopy.RESOLVES_AGAIN,
    consequences=_deletion_consequences,
)
async def delete_version(request: web.Request, query: DeletionQuery) -> int:
    """Delete a version."""
    return (await _delete_versions(request, query))[0]


@registry_route("DELETE", SUBJECT, "deleteSubject", needs=ALTER_SUBJECT, consequences=_deletion_consequences)
async def delete_subject(request: web.Request, query: DeletionQuery) -> list[int]:
    """Delete all versions of a subject."""
    return await _delete_versions(request, query)


async def _delete_versions(request: web.Request, query: DeletionQuery) -> list[int]:
    subject = subject_in(request)
    version = version_in(request) if "version" in request.match_info else None
    with audited_change("delete schemas", subject=subject, version=version, permanent=query.permanent):
        return await ask(request, calls.DeleteVersions(subject, version, query.permanent))
