"""A copy of a registry, as backups store it and imports receive it, and the rules of an import.

An import removes nothing, and keeps every id, GUID and soft deletion of the copy. It refuses the whole copy if one of
the copy's ids, GUIDs or versions names a different schema in the target registry (C1).
"""

from collections.abc import Callable, Iterable, Iterator
from graphlib import CycleError, TopologicalSorter
from typing import Annotated, Final

from msgspec import Meta, Struct, structs

from schemas.decisions import check_space, check_writable, guid_of, own_settings
from schemas.errors import Code, RegistryError, invalid_schema
from schemas.model import (
    OTHER_GUIDS_MAX,
    Entry,
    HighestId,
    Number,
    RetiredId,
    StoredSchema,
    StoredVersion,
    SubjectSettings,
)
from schemas.registry import Registry, VersionKey, size_of

PART_ENTRIES: Final = 200
PART_BYTES: Final = 512 * 1024
"""`parts_of` ends a part when its schemas have this size, or when the part has `PART_ENTRIES` entries."""
ENTRIES_MAX: Final = 2_000
"""The most entries in each list of a `RegistryPart`.

This is more than `PART_ENTRIES`, because a part also has all schemas that its versions refer to.
"""


class RegistryCopy(Struct, kw_only=True):
    """The entries of a registry, or some of them, with one list for each kind of entry."""

    schemas: list[StoredSchema] = []
    versions: list[StoredVersion] = []
    retired: list[RetiredId] = []
    settings: list[SubjectSettings] = []
    highest_id: Number | None = None
    """The highest schema id that may be in use, even if the copy has only some subjects. New schemas get higher ids."""

    def add(self, entries: Iterable[Entry]) -> None:
        for entry in entries:
            match entry:
                case StoredSchema():
                    self.schemas.append(entry)
                case StoredVersion():
                    self.versions.append(entry)
                case RetiredId():
                    self.retired.append(entry)
                case HighestId():
                    self.highest_id = entry.schema_id
                case SubjectSettings():
                    self.settings.append(entry)

    def entries(self) -> list[Entry]:
        highest = [] if self.highest_id is None else [HighestId(self.highest_id)]
        return [*self.schemas, *self.versions, *self.retired, *self.settings, *highest]


class RegistryPart(RegistryCopy, kw_only=True, forbid_unknown_fields=True):
    """A part of a registry's content that is small enough for one request."""

    schemas: Annotated[list[StoredSchema], Meta(max_length=ENTRIES_MAX)] = []
    versions: Annotated[list[StoredVersion], Meta(max_length=ENTRIES_MAX)] = []
    retired: Annotated[list[RetiredId], Meta(max_length=ENTRIES_MAX)] = []
    settings: Annotated[list[SubjectSettings], Meta(max_length=ENTRIES_MAX)] = []


def parts_of(copy: RegistryCopy) -> Iterator[RegistryPart]:
    """Split a copy into parts that each fit into one request.

    Each part can be checked alone, because it includes all schemas and versions that its versions refer to.
    """
    schemas = {schema.schema_id: schema for schema in copy.schemas}
    versions = {(version.subject, version.version): version for version in copy.versions}
    taken: dict[VersionKey | int, Entry] = {}
    size_bytes = 0
    if copy.highest_id is not None:  # first, so that no registration takes an id of a later part
        yield RegistryPart(highest_id=copy.highest_id)
    for version_key in sorted(versions):
        size_bytes += _take(version_key, versions, schemas, taken)
        if len(taken) >= PART_ENTRIES or size_bytes >= PART_BYTES:
            yield part_with(taken.values())
            taken = {}
            size_bytes = 0
    if taken:
        yield part_with(taken.values())
    others: list[Entry] = [*copy.retired, *copy.settings]  # last, since a mode may forbid further changes
    for start in range(0, len(others), ENTRIES_MAX):
        yield part_with(others[start : start + ENTRIES_MAX])


def single_versions(copy: RegistryCopy) -> Iterator[tuple[VersionKey, RegistryPart]]:
    """Yield each version of a copy as a separate part, together with all that the version refers to."""
    schemas = {schema.schema_id: schema for schema in copy.schemas}
    versions = {(version.subject, version.version): version for version in copy.versions}
    for version_key in versions:
        taken: dict[VersionKey | int, Entry] = {}
        _take(version_key, versions, schemas, taken)
        yield version_key, part_with(taken.values())


def with_subjects(copy: RegistryCopy, is_wanted: Callable[[str], bool]) -> RegistryCopy:
    """Return a copy that has only the wanted subjects, their own settings, and all that their versions refer to."""
    schemas = {schema.schema_id: schema for schema in copy.schemas}
    versions = {(version.subject, version.version): version for version in copy.versions}
    taken: dict[VersionKey | int, Entry] = {}
    for version_key in versions:
        if is_wanted(version_key[0]):
            _take(version_key, versions, schemas, taken)
    settings = [setting for setting in copy.settings if setting.subject and is_wanted(setting.subject)]
    selected = RegistryCopy(settings=settings, highest_id=copy.highest_id)
    selected.add(taken.values())
    return selected


def _take(
    version_key: VersionKey,
    versions: dict[VersionKey, StoredVersion],
    schemas: dict[int, StoredSchema],
    taken: dict[VersionKey | int, Entry],
) -> int:
    """Add the version at `version_key` to `taken`, with its schema and all that the schema refers to.

    Return the size in bytes of the schemas that were added. In `taken`, a version's key is its `VersionKey`, and a
    schema's key is its id.
    """
    waiting = [version_key]
    size_bytes = 0
    while waiting:
        if (at := waiting.pop()) not in taken and at in versions:
            version = taken[at] = versions[at]
            if version.schema_id not in taken and version.schema_id in schemas:
                schema = taken[version.schema_id] = schemas[version.schema_id]
                size_bytes += size_of(schema)
                waiting += [(reference.subject, reference.version) for reference in schema.source.references]
    return size_bytes


def part_with(entries: Iterable[Entry]) -> RegistryPart:
    part = RegistryPart()
    part.add(entries)
    return part


def in_order_of_use(copy: RegistryCopy) -> list[StoredSchema]:
    """Return the copy's schemas, ordered so that each schema comes after the schemas that it refers to.

    Raise INVALID_SCHEMA if the copy has an id or a version twice, or if its references form a cycle.
    """
    ids = {(version.subject, version.version): version.schema_id for version in copy.versions}
    schemas = {schema.schema_id: schema for schema in copy.schemas}
    if len(schemas) < len(copy.schemas) or len(ids) < len(copy.versions):
        raise invalid_schema("the import has an id or a version twice")
    uses = {
        schema_id: [
            ids[at] for reference in schema.source.references if (at := (reference.subject, reference.version)) in ids
        ]
        for schema_id, schema in schemas.items()
    }
    try:
        return [schemas[schema_id] for schema_id in TopologicalSorter(uses).static_order() if schema_id in schemas]
    except CycleError as cycle:
        raise invalid_schema(f"the schemas {cycle.args[1][:10]} refer to each other in a circle") from None


def import_copy(registry: Registry, copy: RegistryCopy) -> list[Entry]:
    """Return the entries to write so that `registry` has all that `copy` has. Raise RegistryError for a conflict.

    The caller must have computed the fingerprints of the copy's schemas, and sorted the schemas with `in_order_of_use`.
    """
    versions: dict[int, list[StoredVersion]] = {}
    for version in copy.versions:
        if _is_new(registry, version):
            versions.setdefault(version.schema_id, []).append(version)
    entries: list[Entry] = []
    for schema in copy.schemas:
        if (stored := _schema_to_store(registry, schema)) is not None:
            entries.append(stored)
        entries += versions.pop(schema.schema_id, ())
    if versions:
        raise invalid_schema(f"the import has a version with the id {min(versions)}, but not that schema")
    entries += _ids_and_settings(registry, copy)
    if entries:
        check_space(registry, entries)
    if copy.highest_id is not None and copy.highest_id >= registry.next_id:
        entries.append(HighestId(copy.highest_id))
    return [*entries, *_soft_deletions(registry, copy)]


def _soft_deletions(registry: Registry, copy: RegistryCopy) -> Iterator[StoredVersion]:
    """Yield a soft deletion for each version that is deleted in the copy, but still live in the registry.

    Such a version came with an earlier import. A version that is deleted only in the registry stays deleted.
    """
    for version in copy.versions:
        own = registry.version_at(version.subject, version.version)
        if version.is_deleted and own is not None and not own.is_deleted:
            check_writable(registry, version.subject)
            yield structs.replace(own, is_deleted=True)


def _ids_and_settings(registry: Registry, copy: RegistryCopy) -> Iterator[Entry]:
    """Yield the retired ids and the settings that the copy has and the registry lacks.

    A setting that the registry already has keeps its value.
    """
    for retired in copy.retired:
        _check_id(registry, retired.schema_id, retired.fingerprint)
        if retired.schema_id not in registry.retired and retired.schema_id not in registry.schemas:
            yield retired
    for settings in copy.settings:
        own = own_settings(registry, settings.subject)
        normalize = settings.normalize if own.normalize is None else own.normalize
        merged = structs.replace(
            own, level=own.level or settings.level, mode=own.mode or settings.mode, normalize=normalize
        )
        if merged != own:
            yield merged


def _is_new(registry: Registry, version: StoredVersion) -> bool:
    """Return whether the registry lacks this version.

    Raise RegistryError if the registry has the version with another id, or if the version is new and its subject is
    read-only.
    """
    own = registry.version_at(version.subject, version.version)
    if own is None:
        check_writable(registry, version.subject)
    elif own.schema_id != version.schema_id:
        raise RegistryError(
            Code.ID_DIFFERS,
            f"version {version.version} of subject {version.subject!r} has the id {own.schema_id} here, not "
            f"{version.schema_id}: delete the subject here permanently, or import into another cluster",
        )
    return own is None


def _schema_to_store(registry: Registry, schema: StoredSchema) -> StoredSchema | None:
    """Return the entry to write for an imported schema, or None if the registry has the schema with all its GUIDs."""
    _check_id(registry, schema.schema_id, schema.fingerprint)
    for guid in schema.guids:
        if (other := registry.schema(guid)) is not None and other.fingerprint != schema.fingerprint:
            raise RegistryError(Code.NOT_PERMITTED, f"the GUID {guid} names another schema here, {other.schema_id}")
    if (own := registry.schemas.get(schema.schema_id)) is None:
        return structs.replace(schema, guid=schema.guid or guid_of(schema.fingerprint))
    added = tuple(guid for guid in schema.guids if guid not in own.guids)
    if len(own.other_guids) + len(added) > OTHER_GUIDS_MAX:
        raise RegistryError(Code.TOO_LARGE, f"schema {schema.schema_id} would have too many GUIDs")
    return structs.replace(own, other_guids=own.other_guids + added) if added else None


def _check_id(registry: Registry, schema_id: int, fingerprint: bytes) -> None:
    """Raise RegistryError if the id names a different schema in the registry, or did so before a deletion (C1)."""
    own = registry.schemas.get(schema_id) or registry.retired.get(schema_id)
    if own is not None and own.fingerprint != fingerprint:
        raise RegistryError(
            Code.NOT_PERMITTED,
            f"the id {schema_id} {'named' if isinstance(own, RetiredId) else 'names'} another schema here, and records "
            "with it would be misread: import into a cluster that has not used this id",
        )
