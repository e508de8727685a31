"""The state of the registry: schemas by id, the versions of each subject, and settings.

`Registry.apply` accepts the entries in any order, because compaction does not keep their order. The time to look up one
subject or schema does not grow with the size of the registry.

Invariant (C1): `next_id` is above every id that was ever stored.
"""

from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import Final, TypeAlias, TypeVar
from uuid import UUID  # noqa: TC003 - the type of an attribute

from schemas.errors import Code, RegistryError, invalid_schema, shorten
from schemas.framing import SchemaKey
from schemas.model import (
    DEFINITION_BYTES_MAX,
    GLOBAL,
    LATEST,
    REFERENCES_MAX,
    Change,
    Definition,
    Entry,
    HighestId,
    Level,
    Mode,
    Removal,
    RetiredId,
    SchemaFile,
    SchemaReference,
    SchemaSource,
    StoredSchema,
    StoredVersion,
    SubjectSettings,
    file_of,
)

ENTRY_BYTES: Final = 100
"""The bytes that each entry counts against `STORED_BYTES_MAX`, in addition to the size of its texts."""
DEFAULT_SETTINGS: Final = SubjectSettings(subject=GLOBAL, level=Level.BACKWARD, mode=Mode.READWRITE)

VersionKey: TypeAlias = tuple[str, int]
"""The name of a subject and the number of one of its versions."""
Key = TypeVar("Key")
Member = TypeVar("Member")


def size_of(entry: Entry) -> int:
    """Return how many bytes an entry counts against `STORED_BYTES_MAX`."""
    if isinstance(entry, StoredSchema):
        return ENTRY_BYTES + entry.source.size_bytes + len(entry.source.descriptor)
    if isinstance(entry, HighestId):
        return 0
    return ENTRY_BYTES + (0 if isinstance(entry, RetiredId) else len(entry.subject))


class Registry:
    """The registry's entries in memory, with indexes for look-ups. Only `apply` changes them.

    Where a method has the argument `deleted`, True makes the method include soft-deleted versions.
    """

    def __init__(self) -> None:
        self.next_id = 1
        self.versions_count = 0
        self.size_bytes = 0
        self.schemas: dict[int, StoredSchema] = {}
        """The stored schemas by id.

        After an interrupted write, a schema may have no version. Clients do not see such a schema.
        """
        self.retired: dict[int, RetiredId] = {}
        self.settings: dict[str, SubjectSettings] = {}
        self._versions: dict[str, dict[int, StoredVersion]] = {}
        """The versions of each subject by their number, in ascending order."""
        self._subjects: list[str] = []
        self._live_counts = Counter[str]()
        """For each subject, the number of its versions that are not soft-deleted."""
        self._uses: dict[int, dict[str, set[int]]] = {}
        """For each schema id, the subjects that have this schema, and its version numbers in each subject."""
        self._ids_by_fingerprint: dict[bytes, set[int]] = {}
        self._ids_by_guid: dict[UUID, set[int]] = {}
        self._referrers: dict[VersionKey, set[int]] = {}
        """For each version of a subject, the ids of the schemas that refer to that version."""

    # ---- changes

    def apply(self, change: Change) -> None:
        entry = change.entry if isinstance(change, Removal) else change
        is_kept = entry is change
        former: Entry | None
        match entry:
            case StoredSchema():
                former = self._put_schema(entry, is_kept=is_kept)
            case StoredVersion():
                former = self._put_version(entry, is_kept=is_kept)
            case RetiredId():
                former = _put(self.retired, entry.schema_id, entry if is_kept else None)
            case HighestId():
                former = None
            case SubjectSettings():
                former = _put(self.settings, entry.subject, entry if is_kept else None)
        # A removal raises `next_id` too, because the id of a removed entry must not be given out again (C1).
        if not isinstance(entry, SubjectSettings):
            self.next_id = max(self.next_id, entry.schema_id + 1)
        self.size_bytes += (size_of(entry) if is_kept else 0) - (0 if former is None else size_of(former))

    def _put_schema(self, schema: StoredSchema, *, is_kept: bool) -> StoredSchema | None:
        """Store the schema, or remove it unless `is_kept`. Return the schema that had this id before, if any."""
        change = _add if is_kept else _discard
        change(self._ids_by_fingerprint, schema.fingerprint, schema.schema_id)
        for guid in schema.guids:
            change(self._ids_by_guid, guid, schema.schema_id)
        for reference in schema.source.references:
            change(self._referrers, (reference.subject, reference.version), schema.schema_id)
        return _put(self.schemas, schema.schema_id, schema if is_kept else None)

    def _put_version(self, version: StoredVersion, *, is_kept: bool) -> StoredVersion | None:
        """Store the version, or remove it unless `is_kept`. Return the entry that it replaces, if any."""
        subject = version.subject
        number = version.version
        if subject not in self._versions:
            self._versions[subject] = {}
            insort(self._subjects, subject)
        versions = self._versions[subject]
        is_in_order = number in versions or number > next(reversed(versions), 0)
        if (former := _put(versions, number, version if is_kept else None)) is not None:
            self._count(former, -1)
        if is_kept:
            self._count(version, 1)
        if not versions:
            del self._versions[subject], self._live_counts[subject]
            del self._subjects[bisect_left(self._subjects, subject)]
        elif not is_in_order:
            self._versions[subject] = dict(sorted(versions.items()))
        return former

    def _count(self, version: StoredVersion, step: int) -> None:
        """Add a version to the counts and to `_uses` if `step` is 1, or take it out if `step` is -1."""
        self.versions_count += step
        self._live_counts[version.subject] += 0 if version.is_deleted else step
        uses = self._uses.setdefault(version.schema_id, {})
        (_add if step > 0 else _discard)(uses, version.subject, version.version)
        if not uses:
            del self._uses[version.schema_id]

    # ---- subjects

    @property
    def subjects_count(self) -> int:
        return len(self._subjects)

    def subjects(self, prefix: str) -> list[str]:
        """Return the subjects whose names begin with `prefix`, in ascending order, including soft-deleted subjects."""
        return self._subjects[bisect_left(self._subjects, prefix) : bisect_left(self._subjects, f"{prefix}\U0010ffff")]

    def select(self, subjects: Iterable[str], *, are_live: bool) -> list[str]:
        """Return the `subjects` that have a version which is not deleted, or the other ones if not `are_live`."""
        counts = self._live_counts
        return [subject for subject in subjects if (counts[subject] > 0) is are_live]

    def has_subject(self, subject: str, *, deleted: bool = False) -> bool:
        return subject in self._versions if deleted else self._live_counts[subject] > 0

    def check_subject(self, subject: str, *, deleted: bool = False) -> None:
        if not self.has_subject(subject, deleted=deleted):
            raise subject_not_found(subject)

    def newest_first(self, subject: str, *, deleted: bool = False) -> Iterator[StoredVersion]:
        versions = reversed(self._versions.get(subject, {}).values())
        return (version for version in versions if deleted or not version.is_deleted)

    def version_at(self, subject: str, number: int) -> StoredVersion | None:
        return self._versions.get(subject, {}).get(number)

    def version(self, subject: str, number: int, *, deleted: bool = False) -> StoredVersion:
        """Return a version of a subject by its number, which may be `LATEST`.

        Raise RegistryError with SUBJECT_NOT_FOUND or VERSION_NOT_FOUND if there is no such version.
        """
        self.check_subject(subject, deleted=deleted)
        if number == LATEST:
            return next(self.newest_first(subject, deleted=deleted))
        found = self.version_at(subject, number)
        if found is None or (found.is_deleted and not deleted):
            raise RegistryError(Code.VERSION_NOT_FOUND, f"Version {number} not found in subject {subject!r}")
        return found

    def versions_of(self, subject: str, fingerprint: bytes) -> list[StoredVersion]:
        """Return the versions of `subject` whose schema has this fingerprint.

        Versions that are not deleted come first. Ties go to the lowest schema id, then to the highest version number.
        """
        found = (
            self._versions[subject][number]
            for schema_id in self._ids_by_fingerprint.get(fingerprint, ())
            for number in self._uses.get(schema_id, {}).get(subject, ())
        )
        return sorted(found, key=lambda version: (version.is_deleted, version.schema_id, -version.version))

    def level(self, subject: str) -> Level:
        return next(settings.level for settings in self._settings_of(subject) if settings.level is not None)

    def mode(self, subject: str) -> Mode:
        return next(settings.mode for settings in self._settings_of(subject) if settings.mode is not None)

    def normalize(self, subject: str) -> bool | None:
        values = (settings.normalize for settings in self._settings_of(subject))
        return next((value for value in values if value is not None), None)

    def _settings_of(self, subject: str) -> Iterator[SubjectSettings]:
        """Yield the settings that apply to a subject, strongest first: its own, the global ones, the defaults."""
        yield from (self.settings[name] for name in (subject, GLOBAL) if name in self.settings)
        yield DEFAULT_SETTINGS

    # ---- schemas

    def schema(self, key: SchemaKey) -> StoredSchema | None:
        """Return the schema with this id or GUID. Return None if it is unknown, or if no version has it."""
        ids: Iterable[int] = (key,) if isinstance(key, int) else sorted(self._ids_by_guid.get(key, ()))
        for schema_id in ids:
            if schema_id in self._uses and schema_id in self.schemas:
                return self.schemas[schema_id]
        return None

    def schema_of(self, version: StoredVersion) -> StoredSchema:
        """Return the schema of a version. Raise SCHEMA_NOT_FOUND if the schema was lost through damage to the log."""
        if (schema := self.schemas.get(version.schema_id)) is None:
            raise schema_not_found(version.schema_id)
        return schema

    def id_with(self, fingerprint: bytes) -> int | None:
        return min(self._ids_by_fingerprint.get(fingerprint, ()), default=None)

    def subjects_with(self, schema_id: int) -> list[str]:
        return list(self._uses.get(schema_id, ()))

    def versions_with(self, schema_id: int) -> list[StoredVersion]:
        uses = self._uses.get(schema_id, {})
        return [self._versions[subject][number] for subject in sorted(uses) for number in sorted(uses[subject])]

    def referring_versions(self, version: StoredVersion) -> Iterator[StoredVersion]:
        """Yield the versions whose schemas refer directly to `version`, including soft-deleted versions."""
        for schema_id in sorted(self._referrers.get((version.subject, version.version), ())):
            yield from self.versions_with(schema_id)

    def subjects_using(self, schema_id: int) -> set[str]:
        """Return the subjects that have this schema, or have a schema that refers to it, directly or indirectly."""
        subjects = set[str]()
        waiting = [schema_id]
        seen = {schema_id}
        while waiting:
            for subject, numbers in self._uses.get(waiting.pop(), {}).items():
                subjects.add(subject)
                all_referrers = {
                    referrer for number in numbers for referrer in self._referrers.get((subject, number), ())
                }
                referrers = all_referrers - seen
                seen |= referrers
                waiting += referrers
        return subjects

    def referenced(self, reference: SchemaReference) -> StoredSchema:
        """Return the schema that a reference names. Raise INVALID_SCHEMA if the named version does not exist."""
        if (version := self.version_at(reference.subject, reference.version)) is None:
            raise missing_reference(reference)
        return self.schema_of(version)

    def definition_of(self, source: SchemaSource) -> Definition:
        return definition_of(source, lambda reference: self.referenced(reference).source)

    def entries(self) -> list[Entry]:
        """Return all stored entries, and a `HighestId` if any id has been used."""
        entries: list[Entry] = [*self.schemas.values(), *self.retired.values(), *self.settings.values()]
        for versions in self._versions.values():
            entries += versions.values()
        if self.next_id > 1:
            entries.append(HighestId(self.next_id - 1))
        return entries


def definition_of(source: SchemaSource, find: Callable[[SchemaReference], SchemaSource]) -> Definition:
    """Return a schema together with all schemas that it refers to, directly or indirectly.

    `find` returns the schema that a reference names. If two references have the same name, the reference that is fewer
    steps away from `source` is used. Raise RegistryError if the references are too many, too large or of another type.
    """
    chosen: dict[str, SchemaSource] = {}
    waiting = list(source.references)
    # `waiting` grows during the loop. This makes the search breadth-first, so nearer references are chosen first.
    for reference in waiting:
        if reference.name not in chosen and source.uses(reference):
            if len(chosen) == REFERENCES_MAX:
                raise invalid_schema(f"it refers to more than {REFERENCES_MAX} schemas, also through others")
            other = chosen[reference.name] = find(reference)
            if other.schema_type != source.schema_type:
                raise invalid_schema(f"the reference {shorten(reference.name)!r} is of the type {other.schema_type}")
            waiting += other.references
    files: list[SchemaFile] = []

    def add(name: str, file_source: SchemaSource) -> None:
        for reference in file_source.references:
            if (used := chosen.pop(reference.name, None)) is not None:
                add(reference.name, used)
        files.append(file_of(name, file_source))

    add("", source)
    definition = Definition(source.schema_type, tuple(files))
    if definition.size_bytes > DEFINITION_BYTES_MAX:
        message = f"the schema and those that it refers to have more than {DEFINITION_BYTES_MAX:,} bytes: split them"
        raise RegistryError(Code.TOO_LARGE, message)
    return definition


def subject_not_found(subject: str) -> RegistryError:
    return RegistryError(Code.SUBJECT_NOT_FOUND, f"Subject {subject!r} not found")


def schema_not_found(key: SchemaKey | str) -> RegistryError:
    return RegistryError(Code.SCHEMA_NOT_FOUND, f"Schema {key} not found")


def missing_reference(reference: SchemaReference) -> RegistryError:
    return invalid_schema(
        f"the reference {shorten(reference.name)!r} names version {reference.version} of subject "
        f"{shorten(reference.subject)!r}, which does not exist: register it first"
    )


def _put(entries: dict[Key, Member], key: Key, entry: Member | None) -> Member | None:
    """Set `entries[key]` to `entry`, or delete the key if `entry` is None. Return the former value, if any."""
    former = entries.get(key)
    if entry is not None:
        entries[key] = entry
    elif former is not None:
        del entries[key]
    return former


def _add(index: dict[Key, set[Member]], key: Key, member: Member) -> None:
    index.setdefault(key, set()).add(member)


def _discard(index: dict[Key, set[Member]], key: Key, member: Member) -> None:
    members = index.get(key, set())
    members.discard(member)
    if not members:
        index.pop(key, None)
