"""`/schemas` and `T/schemas/{schema_id}`: the routes that get a schema by its id or GUID, and that list all schemas."""

import re
from typing import Final, Literal
from uuid import UUID

from aiohttp import web
from msgspec import UNSET, UnsetType, field

from api.http.access.needs import DESCRIBE_SCHEMA, DESCRIBE_TOPIC, LOGIN, READ_TOPIC, SEE_TOPICS
from api.http.access.rights import client_rights
from api.http.protocol.answers import Answer
from api.http.protocol.errors import BAD_GATEWAY, NOT_FOUND, SERIALIZATION, ApiError, bad_request
from api.http.protocol.in_flight import request_bytes
from api.http.protocol.long_lists import ListReply, array_reply
from api.http.protocol.query import SHOWN_MAX, Query, parse_integer
from api.http.routing.declaration import route
from api.http.routing.path_templates import TOPIC
from api.http.schemas.bodies import (
    DeletedQuery,
    RegisteredSchema,
    SchemaQuery,
    SchemaString,
    SubjectVersion,
    registered_schema,
    schema_string,
    schema_text,
)
from api.http.schemas.foreign_registry import ForeignRegistryError
from api.http.schemas.number_verdicts import verdicts_for
from api.http.schemas.registry_requests import ask, registry_of, registry_route
from api.http.schemas.schema_rights import check_schema, visible_subjects
from api.http.schemas.subjects import PLAIN_TEXT, SubjectsQuery, text_reply
from broker.schemas import calls
from broker.schemas.calls import KnownSchema
from broker.schemas.jobs import DeriveTypes
from broker.steps import runs
from metadata.access.acls import Operation, ResourceType
from metadata.image import Topic
from schemas.eight_bytes import Verdict
from schemas.errors import RegistryError, shorten
from schemas.framing import SchemaKey, name_of
from schemas.model import NUMBER_MAX, SCHEMA_TYPES, StoredSchema, StoredVersion
from schemas.registry import schema_not_found, size_of
from schemas.subjects import subject_of
from schemas.value_types import SchemaTypes

LISTED_MAX: Final = 1_000
SUBJECTS_AT_ONCE: Final = 200
SCHEMAS_AT_ONCE: Final = 20
SCHEMA: Final = "/schemas/ids/{schema_id}"
_GUID: Final = re.compile(r"[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}")


class RecordSchema(Answer):
    """The schema with which a record was written, as the registry has it."""

    schema_id: int
    schema_type: str
    """The type of the schema: `AVRO`, `JSON` or `PROTOBUF`."""
    schema: str
    references: list[str]
    """The texts of all schemas that this schema refers to, directly or indirectly."""
    eight_bytes: Verdict | UnsetType = UNSET
    """Data of the `schema`, a `number`, or `doubtful`. A doubtful value is decoded, and a doubtful key is not."""


class RecordSchemaQuery(Query):
    eight_bytes: Literal["key", "value"] | None = None
    """Also say what a key or a value of this topic is if it has eight bytes and begins like this id."""


class IdQuery(SchemaQuery):
    subject: str = ""
    """A subject that has the schema. It does not change the response, and only speeds up the permission check."""


class SchemasQuery(SubjectsQuery):
    latest_only: bool = field(default=False, name="latestOnly")
    """List only the latest version of each subject."""


def _key_in(request: web.Request) -> SchemaKey:
    text = request.match_info.get("guid") or request.match_info["schema_id"]
    try:
        key = UUID(text) if "guid" in request.match_info else parse_integer(text)
    except ValueError:
        key = None
    if key is None or (isinstance(key, int) and not 0 <= key <= NUMBER_MAX):
        raise schema_not_found(repr(shorten(text)))
    return key


async def _find(request: web.Request, likely: str = "") -> KnownSchema:
    """Return the schema whose id or GUID is in the path, after checking that the client may read it.

    The schema comes from Kraft's own registry, even if the node decodes records with an external registry.
    """
    client = registry_of(request)
    key = _key_in(request)
    known = (await client.load_own([key]))[key] if client.is_foreign else await client.find(key)
    if known is None:
        raise schema_not_found(key)
    await check_schema(client, known, likely=likely)
    return known


@registry_route("GET", SCHEMA, "getSchemaById", needs=DESCRIBE_SCHEMA, path_values={"schema_id": 1})
async def get_schema_by_id(request: web.Request, query: IdQuery) -> SchemaString:
    """Get a schema by its id."""
    return await _get_schema(request, query)


@registry_route("GET", "/schemas/guids/{guid}", "getSchemaByGuid", needs=DESCRIBE_SCHEMA)
async def get_schema_by_guid(request: web.Request, query: IdQuery) -> SchemaString:
    """Get a schema by its GUID."""
    return await _get_schema(request, query)


async def _get_schema(request: web.Request, query: IdQuery) -> SchemaString:
    return schema_string((await _find(request, query.subject)).schema, query.format)


@registry_route(
    "GET",
    SCHEMA + "/schema",
    "getSchemaTextById",
    needs=DESCRIBE_SCHEMA,
    path_values={"schema_id": 1},
    answers={200: {PLAIN_TEXT: bytes}},
)
async def get_schema_text(request: web.Request, query: IdQuery) -> web.Response:
    """Get only the text of a schema."""
    return text_reply(schema_text((await _find(request, query.subject)).schema, query.format))


async def _versions_with(request: web.Request, query: DeletedQuery) -> list[StoredVersion]:
    versions = await ask(request, calls.ListSchemaVersions((await _find(request)).schema.schema_id))
    visible = set(
        await visible_subjects([version.subject for version in versions if query.deleted or not version.is_deleted])
    )
    return [version for version in versions if version.subject in visible and (query.deleted or not version.is_deleted)]


@registry_route(
    "GET",
    SCHEMA + "/subjects",
    "listSchemaSubjects",
    needs=DESCRIBE_SCHEMA,
    path_values={"schema_id": 1},
)
async def list_subjects_with(request: web.Request, query: DeletedQuery) -> ListReply[list[str]]:
    """List the subjects that contain this schema."""
    subjects = dict.fromkeys(version.subject for version in await _versions_with(request, query))
    return await array_reply(request, query.page_of(list(subjects)))


@registry_route(
    "GET",
    SCHEMA + "/versions",
    "listSchemaVersions",
    needs=DESCRIBE_SCHEMA,
    path_values={"schema_id": 1},
)
async def list_versions_with(request: web.Request, query: DeletedQuery) -> ListReply[list[SubjectVersion]]:
    """List the versions that contain this schema."""
    versions = query.page_of(await _versions_with(request, query))
    return await array_reply(
        request, (SubjectVersion(subject=version.subject, version=version.version) for version in versions)
    )


@registry_route(
    "GET",
    "/schemas",
    "listSchemas",
    needs=SEE_TOPICS,
    about=f"At most {LISTED_MAX:,} at a time: continue with `offset`.",
)
async def list_schemas(request: web.Request, query: SchemasQuery) -> ListReply[list[RegisteredSchema]]:
    """List versions with their schemas."""
    end = query.offset + (query.limit if 0 < query.limit < LISTED_MAX else LISTED_MAX)
    versions: list[StoredVersion] = []
    for some in runs(
        await visible_subjects(await ask(request, calls.ListSubjects(query.prefix, "with"))), SUBJECTS_AT_ONCE
    ):
        if len(versions) < end:
            versions += await ask(request, calls.ListSubjectVersions(some, query.selection, query.latest_only))
    versions = versions[query.offset : end]
    schemas: dict[SchemaKey, StoredSchema] = {}
    for ids in runs(list[SchemaKey]({version.schema_id for version in versions}), SCHEMAS_AT_ONCE):
        found = {key: known.schema for key, known in (await registry_of(request).load_own(ids)).items() if known}
        request_bytes().reserve_answer(sum(map(size_of, found.values())))
        schemas |= found
    listed = (
        registered_schema(version, schemas[version.schema_id], "")
        for version in versions
        if version.schema_id in schemas
    )
    return await array_reply(request, listed)


@registry_route("GET", "/schemas/types", "listSchemaTypes", needs=LOGIN)
async def list_types() -> list[str]:
    """List the formats of schemas."""
    return list(SCHEMA_TYPES)


@route(
    "GET",
    TOPIC + "/schemas/{schema_id}",
    "getKraftRecordSchema",
    needs=READ_TOPIC,
    errors={
        404: "the topic or the schema does not exist",
        502: "the registry of `schema.registry.url` cannot be reached, or refuses the node",
    },
)
async def get_record_schema(request: web.Request, topic: Topic, query: RecordSchemaQuery) -> RecordSchema:
    """Get the schema that a record names, and all schemas that it refers to."""
    known = await _find_for_topic(request, topic, _schema_id_in(request.match_info["schema_id"]))
    source = known.schema.source
    references = [file.text for file in known.definition.files[:-1]]
    schema_id = known.schema.schema_id
    found = RecordSchema(schema_id=schema_id, schema_type=source.schema_type, schema=source.text, references=references)
    if query.eight_bytes:  # only on request, because the registry may have to be asked
        is_key = query.eight_bytes == "key"
        verdicts = await verdicts_for(registry_of(request), {schema_id: known}, topic.name, is_key=is_key)
        found.eight_bytes = verdicts[schema_id]
    return found


@route(
    "GET",
    TOPIC + "/schemas/{schema_key}/types",
    "getKraftRecordSchemaTypes",
    needs=DESCRIBE_TOPIC,
    errors={
        404: "the topic or the schema does not exist",
        422: "the schema cannot be parsed",
        502: "the registry of `schema.registry.url` cannot be reached, or refuses the node",
    },
)
async def get_record_schema_types(request: web.Request, topic: Topic) -> SchemaTypes:
    """Get the types of a schema's values, in one form for Avro, JSON Schema and Protobuf."""
    client = registry_of(request)
    rights = client_rights()
    # The subjects of an external registry are not checked, so its schemas are only for a topic's readers and writers.
    if client.is_foreign and not rights.may(Operation.WRITE, ResourceType.TOPIC, topic.name):
        rights.require(READ_TOPIC[0], topic.name)
    text = request.match_info["schema_key"]
    known = await _find_for_topic(request, topic, UUID(text) if _GUID.fullmatch(text) else _schema_id_in(text))
    try:
        return await client.converter.run(DeriveTypes(known.definition))
    except RegistryError as error:
        raise ApiError(422, SERIALIZATION, f"schema {known.schema.schema_id}: {error.message}") from None


def _schema_id_in(text: str) -> int:
    schema_id = parse_integer(text)
    if schema_id is None or not 0 <= schema_id <= NUMBER_MAX:
        raise bad_request(f"schema_id must be a whole number from 0 to {NUMBER_MAX}, not {text[:SHOWN_MAX]!r}")
    return schema_id


async def _find_for_topic(request: web.Request, topic: Topic, key: SchemaKey) -> KnownSchema:
    """Return the schema with this id or GUID, after checking that the client may read it.

    Unlike `_find`, this uses the node's error codes, and asks an external registry too.
    """
    client = registry_of(request)
    try:
        known = await client.find(key)
    except ForeignRegistryError as error:
        raise ApiError(502, BAD_GATEWAY, error.message) from None
    if known is None:
        raise ApiError(404, NOT_FOUND, f"the schema registry lacks {name_of(key)} or one that it refers to")
    if not client.is_foreign:
        await check_schema(client, known, likely=subject_of(topic.name, is_key=False))
    return known
