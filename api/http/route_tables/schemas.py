"""Declares the schema registry's routes: Confluent's routes at the root, and the export and import of all schemas."""

from typing import Any, Final

from api.http.access.needs import (
    ALTER_CLUSTER,
    ALTER_CONFIGS,
    ALTER_SUBJECT,
    DESCRIBE_SCHEMA,
    DESCRIBE_SUBJECT,
    LOGIN,
    REGISTER_SCHEMA,
    SEE_TOPICS,
    Needs,
)
from api.http.protocol.media import JSON, REGISTRY_V1
from api.http.protocol.query import LenientQuery
from api.http.routing.path_templates import CLUSTER
from api.http.routing.route import Handler, Route, SecondCopy
from api.http.schemas import bodies, registry_copies, registry_settings, schemas_by_id, subjects
from api.http.schemas.registry_requests import registry_route
from schemas.copies import RegistryPart

SUBJECT: Final = "/subjects/{subject}"
VERSION: Final = SUBJECT + "/versions/{version}"
SCHEMA: Final = "/schemas/ids/{schema_id}"

_ORDER: Final = '{"type":"record","name":"Order","fields":[{"name":"id","type":"long"}]}'
_TAKES_SCHEMA: Final[dict[str, Any]] = {"body": bodies.RegisterSchemaRequest, "example": {"schema": _ORDER}}
_TEXT: Final = {subjects.PLAIN_TEXT: bytes}
_INVALID: Final = (
    "the subject, version, schema, level or mode is invalid, or the change is not allowed: see `error_code`"
)


def routes() -> list[Route]:
    return [*_schemas(), *_versions(), *_changes(), *_levels(), *_modes(), *_registry(), *_copies()]


def _route(request: str, handler: Handler, needs: Needs, name: str, summary: str, answer: Any, **more: Any) -> Route:  # noqa: PLR0917 - a row
    """Declare one route of the schema registry, with the defaults that all of its routes share.

    `request` is the method and the path, as in `GET /schemas`. `answer` is the type of the JSON answer, or a mapping
    from media types to types. `more` has further fields of `Route`.
    """
    method, path = request.split()
    content = answer if isinstance(answer, dict) else {JSON: answer, REGISTRY_V1: answer}
    more = {"query": LenientQuery, **more, "errors": {422: _INVALID, **more.get("errors", {})}}
    # Every POST of the registry is safe to repeat: it checks, looks up, or adds only what is not there yet.
    if method != "GET":
        more.setdefault("second_copy", SecondCopy.FINDS_IT_DONE if method == "DELETE" else SecondCopy.HARMLESS)
    return Route(method, path, registry_route(handler), needs, name, summary, {200: content}, **more)


# fmt: off
def _schemas() -> list[Route]:
    by_id, of_id = schemas_by_id, {"path_values": {"schema_id": 1}}
    return [
        _route(f"GET {SCHEMA}", by_id.get_schema, DESCRIBE_SCHEMA, "getSchemaById",
               "Get a schema by its id.", bodies.SchemaString, query=by_id.IdQuery, **of_id),
        _route(f"GET {SCHEMA}/schema", by_id.get_schema_text, DESCRIBE_SCHEMA, "getSchemaTextById",
               "Get only the text of a schema.", _TEXT, query=by_id.IdQuery, **of_id),
        _route(f"GET {SCHEMA}/subjects", by_id.list_subjects_with, DESCRIBE_SCHEMA, "listSchemaSubjects",
               "List the subjects that contain this schema.", list[str], query=bodies.DeletedQuery, **of_id),
        _route(f"GET {SCHEMA}/versions", by_id.list_versions_with, DESCRIBE_SCHEMA, "listSchemaVersions",
               "List the versions that contain this schema.", list[bodies.SubjectVersion], query=bodies.DeletedQuery,
               **of_id),
        _route("GET /schemas/guids/{guid}", by_id.get_schema, DESCRIBE_SCHEMA, "getSchemaByGuid",
               "Get a schema by its GUID.", bodies.SchemaString, query=by_id.IdQuery),
        _route("GET /schemas", by_id.list_schemas, SEE_TOPICS, "listSchemas",
               "List versions with their schemas.", list[bodies.RegisteredSchema], query=by_id.SchemasQuery,
               about=f"At most {by_id.LISTED_MAX:,} at a time: continue with `offset`."),
    ]


def _versions() -> list[Route]:
    return [
        _route("GET /subjects", subjects.list_subjects, SEE_TOPICS, "listSubjects",
               "List the subjects.", list[str], query=subjects.SubjectsQuery),
        _route(f"GET {SUBJECT}/versions", subjects.list_versions, DESCRIBE_SUBJECT, "listSubjectVersions",
               "List the versions of a subject.", list[int], query=subjects.VersionsQuery),
        _route(f"GET {VERSION}", subjects.get_version, DESCRIBE_SCHEMA, "getSubjectVersion",
               "Get a version with its schema.", bodies.RegisteredSchema, query=bodies.VersionQuery),
        _route(f"GET {VERSION}/schema", subjects.get_version_text, DESCRIBE_SCHEMA, "getSubjectVersionText",
               "Get only the text of a version's schema.", _TEXT, query=bodies.VersionQuery),
        _route(f"GET {VERSION}/referencedby", subjects.list_referring_ids, DESCRIBE_SUBJECT, "listReferringSchemas",
               "List the ids of the schemas that refer to a version.", list[int], query=bodies.PageQuery),
        _route(f"GET {SUBJECT}/metadata", subjects.get_version_with_metadata, DESCRIBE_SUBJECT, "getVersionByMetadata",
               "Get the last version whose metadata has the given properties.", bodies.RegisteredSchema,
               query=subjects.MetadataQuery),
    ]


def _changes() -> list[Route]:
    check = {"query": subjects.CheckQuery, **_TAKES_SCHEMA, "body": bodies.CheckSchemaRequest}
    return [
        _route(f"POST {SUBJECT}/versions", subjects.register, REGISTER_SCHEMA, "registerSchema",
               "Register a schema as the next version of a subject.", bodies.RegisteredSchema, query=bodies.SchemaQuery,
               about="If the subject already has the schema, nothing is added.",
               errors={409: "the schema is not compatible: the message has each place and reason"}, **_TAKES_SCHEMA),
        _route(f"POST {SUBJECT}", subjects.look_up, DESCRIBE_SUBJECT, "lookUpSchema",
               "Find a schema among the versions of a subject.", bodies.RegisteredSchema, query=bodies.VersionQuery,
               **_TAKES_SCHEMA),
        _route(f"POST /compatibility{SUBJECT}/versions", subjects.check, DESCRIBE_SUBJECT, "checkCompatibility",
               "Check whether a schema could be registered.", bodies.CompatibilityCheck, **check),
        _route(f"POST /compatibility{VERSION}", subjects.check, DESCRIBE_SUBJECT, "checkCompatibilityWithVersion",
               "Check a schema against one version.", bodies.CompatibilityCheck, **check),
        _route(f"DELETE {VERSION}", subjects.delete, ALTER_SUBJECT, "deleteSubjectVersion",
               "Delete a version.", int, query=subjects.DeletionQuery, second_copy=SecondCopy.RESOLVES_AGAIN),
        _route(f"DELETE {SUBJECT}", subjects.delete, ALTER_SUBJECT, "deleteSubject",
               "Delete all versions of a subject.", list[int], query=subjects.DeletionQuery),
    ]


def _levels() -> list[Route]:
    own, update = registry_settings, {"body": bodies.LevelUpdate, "example": {"compatibility": "FULL"}}
    return [
        _route("GET /config", own.get_level, LOGIN, "getGlobalConfig",
               "Show the default compatibility level.", bodies.CurrentLevel),
        _route("PUT /config", own.put_level, ALTER_CONFIGS, "updateGlobalConfig",
               "Set the default compatibility level.", bodies.UpdatedLevel, **update),
        _route("DELETE /config", own.delete_level, ALTER_CONFIGS, "deleteGlobalConfig",
               "Reset the default compatibility level to BACKWARD.", bodies.CurrentLevel),
        _route("GET /config/{subject}", own.get_level, DESCRIBE_SUBJECT, "getSubjectConfig",
               "Show a subject's compatibility level.", bodies.CurrentLevel, query=own.SettingQuery),
        _route("PUT /config/{subject}", own.put_level, ALTER_SUBJECT, "updateSubjectConfig",
               "Set a subject's compatibility level.", bodies.UpdatedLevel, **update),
        _route("DELETE /config/{subject}", own.delete_level, ALTER_SUBJECT, "deleteSubjectConfig",
               "Reset a subject's compatibility level to the default.", bodies.CurrentLevel),
    ]


def _modes() -> list[Route]:
    own = registry_settings
    update = {"query": own.ModeQuery, "body": bodies.ModeUpdate, "example": {"mode": "READWRITE"}}
    return [
        _route("GET /mode", own.get_mode, LOGIN, "getGlobalMode",
               "Show the default mode of subjects.", bodies.CurrentMode),
        _route("PUT /mode", own.put_mode, ALTER_CONFIGS, "updateGlobalMode",
               "Set the default mode of subjects.", bodies.CurrentMode, **update),
        _route("DELETE /mode", own.delete_mode, ALTER_CONFIGS, "deleteGlobalMode",
               "Reset the default mode of subjects to READWRITE.", bodies.CurrentMode),
        _route("GET /mode/{subject}", own.get_mode, DESCRIBE_SUBJECT, "getSubjectMode",
               "Show the mode of a subject.", bodies.CurrentMode, query=own.SettingQuery),
        _route("PUT /mode/{subject}", own.put_mode, ALTER_SUBJECT, "updateSubjectMode",
               "Set the mode of a subject.", bodies.CurrentMode,
               about="IMPORT also needs `ALTER_CONFIGS` on the cluster.", **update),
        _route("DELETE /mode/{subject}", own.delete_mode, ALTER_SUBJECT, "deleteSubjectMode",
               "Reset a subject's mode to the default.", bodies.CurrentMode),
    ]


def _registry() -> list[Route]:
    own = registry_settings
    return [
        _route("GET /schemas/types", schemas_by_id.list_types, LOGIN, "listSchemaTypes",
               "List the formats of schemas.", list[str]),
        _route("GET /contexts", own.list_contexts, LOGIN, "listSchemaContexts",
               "List the contexts. Only the default context exists.", list[str]),
        _route("GET /associations/resources/{namespace}/{resource}", own.list_associations, LOGIN, "listAssociations",
               "Return an empty list of associations, so that serializers use the topic's name.", list[str]),
        _route("GET /v1/metadata/id", own.get_id, LOGIN, "getRegistryId",
               "Show to which cluster the registry belongs.", own.RegistryId),
        _route("GET /v1/metadata/version", own.get_version, LOGIN, "getRegistryVersion",
               "Show which release of Confluent's API the registry follows.", own.RegistryVersion),
    ]


def _copies() -> list[Route]:
    own, schema = registry_copies, {"schema_id": 100, "source": {"schema_type": "AVRO", "text": '"string"'}}
    return [
        _route(f"GET {CLUSTER}/schemas:export", own.get_export, ALTER_CLUSTER, "exportKraftSchemas",
               "Export the whole registry, in pages.", {JSON: own.RegistryPage}, query=own.ExportQuery),
        _route(f"GET {CLUSTER}/schemas:highest-id", own.get_highest_id, LOGIN, "getKraftHighestSchemaId",
               "Get the highest schema id that may be in use.", {JSON: own.HighestSchemaId}),
        _route(f"POST {CLUSTER}/schemas:import", own.post_import, ALTER_CONFIGS, "importKraftSchemas",
               "Add schemas with their ids and versions.", {JSON: own.RegistryImport}, query=own.ImportQuery,
               about="Nothing is added if an id or a version means another schema here.", body=RegistryPart,
               example={"schemas": [schema], "versions": [{"subject": "orders-key", "version": 1, "schema_id": 100}]}),
    ]
# fmt: on
