"""Answers the calls that only read the registry's state, and so need neither the worker process nor a write."""

from collections.abc import Callable, Iterable, Mapping
from itertools import islice
from typing import Any, Final
from uuid import UUID

from broker.schemas import calls
from broker.schemas.calls import Deleted, KnownSchema, Registered
from schemas.decisions import own_settings
from schemas.errors import Code, RegistryError
from schemas.model import LATEST, StoredVersion, SubjectSettings
from schemas.registry import Registry, schema_not_found

ANSWER_BYTES: Final = 1024 * 1024
"""The size at which the answer to `GetSchemas` ends. The caller asks again for the remaining schemas."""


def _list_subjects(registry: Registry, call: calls.ListSubjects) -> list[str]:
    subjects = registry.subjects(call.prefix)
    return subjects if call.deleted == "with" else registry.select(subjects, are_live=call.deleted == "without")


def _list_versions(registry: Registry, call: calls.ListSubjectVersions) -> list[StoredVersion]:
    found: list[StoredVersion] = []
    for subject in call.subjects:
        wanted = _select(registry.newest_first(subject, deleted=True), call.deleted)
        found += reversed(list(islice(wanted, 1 if call.latest_only else None)))
    return found


def _select(versions: Iterable[StoredVersion], deleted: Deleted) -> Iterable[StoredVersion]:
    return (
        versions
        if deleted == "with"
        else (version for version in versions if version.is_deleted == (deleted == "only"))
    )


def _get_version(registry: Registry, call: calls.GetSubjectVersion) -> Registered:
    if call.properties is None:
        version = registry.version(call.subject, call.version, deleted=call.deleted)
        return Registered(version, registry.schema_of(version))
    registry.check_subject(call.subject, deleted=call.deleted)
    for version in registry.newest_first(call.subject, deleted=call.deleted):
        schema = registry.schema_of(version)
        properties = (schema.source.metadata and schema.source.metadata.properties) or {}
        if call.properties.items() <= properties.items():
            return Registered(version, schema)
    raise RegistryError(Code.SCHEMA_NOT_FOUND, f"Schema not found: no version of {call.subject!r} has such metadata")


def _get_schemas(registry: Registry, call: calls.GetSchemas) -> list[KnownSchema | None]:
    found: list[KnownSchema | None] = []
    size_bytes = 0
    for key in call.keys:
        if (schema := registry.schema(key if isinstance(key, int) else UUID(key))) is None:
            found.append(None)
            continue
        subjects = frozenset(registry.subjects_with(schema.schema_id))
        found.append(known := KnownSchema(schema, registry.definition_of(schema.source), subjects))
        if (size_bytes := size_bytes + known.definition.size_bytes + sum(map(len, subjects))) >= ANSWER_BYTES:
            break
    return found


def _list_schema_versions(registry: Registry, call: calls.ListSchemaVersions) -> list[StoredVersion]:
    if not (versions := registry.versions_with(call.schema_id)):
        raise schema_not_found(call.schema_id)
    return versions


def _list_users(registry: Registry, call: calls.ListSchemaUsers) -> list[str]:
    if isinstance(call.schema, int):
        return list(registry.subjects_using(call.schema))
    subject, number = call.schema
    version = next(registry.newest_first(subject), None) if number == LATEST else registry.version_at(subject, number)
    return [] if version is None else list(registry.subjects_using(version.schema_id))


def _list_referring(registry: Registry, call: calls.ListReferringSchemas) -> list[StoredVersion]:
    version = registry.version(call.subject, call.version, deleted=call.version != LATEST)
    return list(_select(registry.referring_versions(version), "without"))


def _get_settings(registry: Registry, call: calls.GetSubjectSettings) -> tuple[SubjectSettings, SubjectSettings]:
    subject = call.subject
    in_force = SubjectSettings(
        subject=subject,
        level=registry.level(subject),
        mode=registry.mode(subject),
        normalize=registry.normalize(subject),
    )
    return own_settings(registry, subject), in_force


ANSWERS: Final[Mapping[type, Callable[[Registry, Any], Any]]] = {
    calls.ListSubjects: _list_subjects,
    calls.ListSubjectVersions: _list_versions,
    calls.GetSubjectVersion: _get_version,
    calls.GetSchemas: _get_schemas,
    calls.ListSchemaVersions: _list_schema_versions,
    calls.ListSchemaUsers: _list_users,
    calls.ListReferringSchemas: _list_referring,
    calls.GetSubjectSettings: _get_settings,
    calls.GetHighestSchemaId: lambda registry, _: registry.next_id - 1,
}
