"""The rules for registering and deleting schemas, and for changing settings.

No function here changes the registry. A decision returns the changes to write, or raises RegistryError. A write may be
interrupted, so the changes are ordered such that every prefix of the list leaves a valid state.

Invariant (C1): a new schema gets an id that no schema has had.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import islice
from uuid import UUID

from msgspec import structs

from schemas.errors import Code, RegistryError, invalid_schema, shorten
from schemas.model import (
    GLOBAL,
    LATEST,
    NUMBER_MAX,
    REFERENCES_MAX,
    SCHEMA_BYTES_MAX,
    STORED_BYTES_MAX,
    VERSIONS_MAX,
    Change,
    Definition,
    Entry,
    Level,
    Mode,
    Removal,
    RetiredId,
    SchemaReference,
    SchemaSource,
    StoredSchema,
    StoredVersion,
    SubjectSettings,
)
from schemas.registry import Registry, definition_of, missing_reference, size_of


def check_source(source: SchemaSource) -> None:
    """Raise RegistryError if a schema is empty or too large, or if its list of references is invalid.

    These checks need neither a parser nor the registry's state.
    """
    if (size_bytes := source.size_bytes) > SCHEMA_BYTES_MAX:
        message = f"the schema has {size_bytes:,} bytes, at most {SCHEMA_BYTES_MAX:,} are allowed: use references"
        raise RegistryError(Code.TOO_LARGE, message)
    if not source.text.strip():
        raise invalid_schema("it is empty")
    if len(source.references) > REFERENCES_MAX:
        raise invalid_schema(f"it has {len(source.references)} references, at most {REFERENCES_MAX} are allowed")
    named: dict[str, SchemaReference] = {}
    for reference in source.references:
        if not reference.name or named.setdefault(reference.name, reference) != reference:
            raise invalid_schema(f"each reference needs a name of its own, and {shorten(reference.name)!r} is none")


def with_fixed_references(registry: Registry, source: SchemaSource) -> SchemaSource:
    """Return the schema with `LATEST` in each reference replaced by the number of that subject's newest version."""
    return structs.replace(source, references=tuple(_fixed(registry, reference) for reference in source.references))


def _fixed(registry: Registry, reference: SchemaReference) -> SchemaReference:
    latest = next(registry.newest_first(reference.subject), None) if reference.version == LATEST else None
    return reference if latest is None else structs.replace(reference, version=latest.version)


def check_references_are_live(registry: Registry, references: Iterable[SchemaReference]) -> None:
    for reference in references:
        if (version := registry.version_at(reference.subject, reference.version)) is None or version.is_deleted:
            raise missing_reference(reference)


def definition_with_drafts(registry: Registry, source: SchemaSource, drafts: Mapping[str, SchemaSource]) -> Definition:
    """Return the definition that `source` would have if the `drafts` were registered first.

    `drafts` has schemas that are not registered yet, by subject. A reference to the version `LATEST` of such a subject
    resolves to the draft.
    """

    def is_draft(reference: SchemaReference) -> bool:
        return reference.version == LATEST and reference.subject in drafts

    def find(reference: SchemaReference) -> SchemaSource:
        if is_draft(reference):
            return drafts[reference.subject]
        return registry.referenced(_fixed(registry, reference)).source

    registered = (_fixed(registry, reference) for reference in source.references if not is_draft(reference))
    check_references_are_live(registry, registered)
    return definition_of(source, find)


def check_writable(registry: Registry, subject: str) -> None:
    if registry.mode(subject) is Mode.READONLY:
        name = "the registry" if subject == GLOBAL else f"subject {subject!r}"
        raise RegistryError(Code.NOT_PERMITTED, f"{name} is in the mode READONLY: set it to READWRITE first")


def check_space(registry: Registry, added: Sequence[Entry]) -> None:
    """Raise TOO_LARGE if the registry would have too many versions or bytes with the `added` entries."""
    if registry.versions_count + sum(isinstance(entry, StoredVersion) for entry in added) > VERSIONS_MAX:
        limit = f"{VERSIONS_MAX:,} versions"
    elif registry.size_bytes + sum(map(size_of, added)) > STORED_BYTES_MAX:
        limit = f"{STORED_BYTES_MAX:,} bytes"
    else:
        return
    raise RegistryError(Code.TOO_LARGE, f"the registry holds at most {limit}: delete some subjects permanently")


def next_version(registry: Registry, subject: str) -> int:
    last = next(registry.newest_first(subject, deleted=True), None)
    if last is not None and last.version == NUMBER_MAX:
        raise RegistryError(Code.NOT_PERMITTED, f"subject {subject!r} has used up its version numbers")
    return 1 if last is None else last.version + 1


def versions_to_check(registry: Registry, subject: str, level: Level) -> list[StoredVersion]:
    """Return the versions with which a new version of `subject` must be compatible at this level, newest first."""
    if level is Level.NONE:
        return []
    versions_max = None if level.is_transitive else 1
    return list(islice(registry.newest_first(subject), versions_max))


def guid_of(fingerprint: bytes) -> UUID:
    return UUID(bytes=fingerprint[:16])


def register(registry: Registry, subject: str, source: SchemaSource, fingerprint: bytes, now_ms: int) -> list[Entry]:
    """Return the entries that add a new version to `subject`. The version itself is the last entry.

    A schema that the registry already has keeps its id. The caller must check that the new version is compatible.
    """
    check_writable(registry, subject)
    if registry.mode(subject) is Mode.IMPORT:
        message = f"subject {subject!r} is in the mode IMPORT: give the schema's id, or set the mode to READWRITE"
        raise RegistryError(Code.NOT_PERMITTED, message)
    check_references_are_live(registry, source.references)
    entries: list[Entry] = []
    if (schema_id := registry.id_with(fingerprint)) is None:
        if (schema_id := registry.next_id) > NUMBER_MAX:
            raise RegistryError(Code.NOT_PERMITTED, f"the ids are used up: an import has taken the id {NUMBER_MAX}")
        entries += [
            StoredSchema(schema_id=schema_id, guid=guid_of(fingerprint), fingerprint=fingerprint, source=source)
        ]
    number = next_version(registry, subject)
    entries += [StoredVersion(subject=subject, version=number, schema_id=schema_id, created_ms=now_ms)]
    check_space(registry, entries)
    return entries


def delete(registry: Registry, subject: str, number: int | None, *, permanent: bool) -> list[Change]:
    """Return the changes that delete the version `number` of a subject, or all its versions if `number` is None.

    The deletion is soft unless `permanent` is set. Only soft-deleted versions can be deleted permanently.
    """
    registry.check_subject(subject, deleted=True)
    check_writable(registry, subject)
    if number is None:
        versions = list(registry.newest_first(subject, deleted=permanent))
        name = f"Subject {subject!r}"
        deleted_code = Code.SUBJECT_SOFT_DELETED
        live_code = Code.SUBJECT_NOT_SOFT_DELETED
    else:
        # A version that is named by its number is found even if it is soft-deleted, so that the error can say so.
        versions = [registry.version(subject, number, deleted=permanent or number != LATEST)]
        name = f"Subject {subject!r} version {versions[0].version}"
        deleted_code = Code.VERSION_SOFT_DELETED
        live_code = Code.VERSION_NOT_SOFT_DELETED
    are_deleted = all(version.is_deleted for version in versions)
    if are_deleted and not permanent:
        raise RegistryError(deleted_code, f"{name} was soft deleted: set permanent=true to delete it permanently")
    if permanent and not are_deleted:
        raise RegistryError(live_code, f"{name} was not soft deleted: delete it without permanent=true first")
    _check_not_referenced(registry, versions, permanent=permanent)
    if not permanent:
        return [structs.replace(version, is_deleted=True) for version in versions]
    changes: list[Change] = [*map(Removal, versions), *_retire(registry, versions)]
    if number is None and subject in registry.settings:
        changes.append(Removal(registry.settings[subject]))
    return changes


def _check_not_referenced(registry: Registry, versions: Sequence[StoredVersion], *, permanent: bool) -> None:
    """Raise STILL_REFERENCED if a version that is not among `versions` refers to one of them.

    A reference from a soft-deleted version prevents only a permanent deletion.
    """
    together = set(versions)
    for version in versions:
        for other in registry.referring_versions(version):
            if other not in together and (permanent or not other.is_deleted):
                raise RegistryError(
                    Code.STILL_REFERENCED,
                    f"schema {other.schema_id} refers to version {version.version} of subject {version.subject!r}: "
                    f"delete its versions first{', permanently' if permanent else ''}",
                )


def _retire(registry: Registry, removed: Iterable[StoredVersion]) -> Iterable[Change]:
    """Yield the changes that replace each schema which loses its last version by a `RetiredId`."""
    for schema_id, count in Counter(version.schema_id for version in removed).items():
        schema = registry.schemas.get(schema_id)
        if schema is not None and count == len(registry.versions_with(schema_id)):
            # The id is retired first, so it stays reserved if the write is interrupted between the two changes (C1).
            yield RetiredId(schema_id=schema_id, fingerprint=schema.fingerprint)
            yield Removal(schema)


def set_level(registry: Registry, subject: str, level: Level | None) -> list[Change]:
    check_writable(registry, subject)
    return _settings(registry, structs.replace(own_settings(registry, subject), level=level))


def set_normalize(registry: Registry, subject: str, *, normalize: bool | None) -> list[Change]:
    check_writable(registry, subject)
    return _settings(registry, structs.replace(own_settings(registry, subject), normalize=normalize))


def set_mode(registry: Registry, subject: str, mode: Mode | None, *, force: bool) -> list[Change]:
    if mode is Mode.IMPORT and registry.mode(subject) is not Mode.IMPORT and not force:
        subjects = registry.subjects("") if subject == GLOBAL else [subject]
        if any(map(registry.has_subject, subjects)):
            raise RegistryError(Code.NOT_PERMITTED, "there are schemas already: set force=true to import beside them")
    return _settings(registry, structs.replace(own_settings(registry, subject), mode=mode))


def own_settings(registry: Registry, subject: str) -> SubjectSettings:
    """Return the settings that are stored for the subject itself, without the global settings and the defaults."""
    return registry.settings.get(subject) or SubjectSettings(subject=subject)


def _settings(registry: Registry, settings: SubjectSettings) -> list[Change]:
    """Return the changes that store `settings`: none if they are stored already, and a removal if all are unset."""
    if settings == own_settings(registry, settings.subject):
        return []
    if settings == SubjectSettings(subject=settings.subject):
        return [Removal(settings)]
    if settings.subject not in registry.settings:
        check_space(registry, [settings])
    return [settings]
