"""What the registry stores, and its limits. Field names are stored in its log and in backups."""

import hashlib
from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import Annotated, Final, Literal, TypeAlias
from uuid import UUID

import msgspec
from msgspec import Meta, Struct

SCHEMA_BYTES_MAX: Final = 1024 * 1024
DEFINITION_BYTES_MAX: Final = 4 * SCHEMA_BYTES_MAX
"""Of a schema with all that it refers to."""
DEPTH_MAX: Final = 100
REFERENCES_MAX: Final = 100
"""Also of those that a schema has through others."""
VERSIONS_MAX: Final = 100_000
STORED_BYTES_MAX: Final = 256 * 1024 * 1024
NUMBER_MAX: Final = 2**31 - 1
"""Of ids and versions."""
SKIPPED_IDS: Final = VERSIONS_MAX
"""So many ids are left out where the last registrations may be lost: after a recovery or a restore (C1)."""
OTHER_GUIDS_MAX: Final = 100
LATEST: Final = -1
GLOBAL: Final = ""
"""In place of a subject: the settings of all subjects that have none of their own."""
_BUILT_IN_FOLDERS: Final = {
    "google/protobuf": "any api descriptor duration empty field_mask source_context struct timestamp type wrappers",
    "google/type": "calendar_period color date datetime dayofweek decimal expr fraction interval latlng localized_text "
    "money month phone_number postal_address quaternion timeofday",
    "confluent": "meta type/decimal type/variant types/decimal",
}
BUILT_IN_FILES: Final = frozenset(
    f"{folder}/{name}.proto" for folder, names in _BUILT_IN_FOLDERS.items() for name in names.split()
)
"""Protobuf finds these without a reference, and ignores one with such a name. Stored fingerprints depend on them."""

SchemaType: TypeAlias = Literal["AVRO", "JSON", "PROTOBUF"]
SCHEMA_TYPES: Final[tuple[SchemaType, ...]] = ("AVRO", "JSON", "PROTOBUF")
Number: TypeAlias = Annotated[int, Meta(ge=1, le=NUMBER_MAX)]
Names: TypeAlias = Annotated[tuple[str, ...], Meta(max_length=1_000)]


class Level(StrEnum):
    """Which versions of a subject must be able to read each other's records."""

    NONE = "NONE"
    BACKWARD = "BACKWARD"
    BACKWARD_TRANSITIVE = "BACKWARD_TRANSITIVE"
    FORWARD = "FORWARD"
    FORWARD_TRANSITIVE = "FORWARD_TRANSITIVE"
    FULL = "FULL"
    FULL_TRANSITIVE = "FULL_TRANSITIVE"

    @property
    def reads_older(self) -> bool:
        return self.startswith(("BACKWARD", "FULL"))

    @property
    def is_read_by_older(self) -> bool:
        return self.startswith(("FORWARD", "FULL"))

    @property
    def is_transitive(self) -> bool:
        return self.endswith("_TRANSITIVE")


class Mode(StrEnum):
    """Which changes a subject takes."""

    READWRITE = "READWRITE"
    READONLY = "READONLY"
    IMPORT = "IMPORT"


class SchemaReference(Struct, frozen=True, order=True):
    """Another schema that a schema uses."""

    name: str
    """As the schema names it: an Avro type, the address in a `$ref`, or an imported file."""
    subject: str
    version: int


References: TypeAlias = Annotated[tuple[SchemaReference, ...], Meta(max_length=10 * REFERENCES_MAX)]


class SchemaMetadata(Struct, frozen=True, omit_defaults=True):
    """What clients store with a schema. It is part of the schema's identity; see `metadata_rules`."""

    tags: Mapping[str, Names] | None = None
    properties: Mapping[str, str] | None = None
    sensitive: Names | None = None


class SchemaSource(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A schema as a client gives it."""

    schema_type: SchemaType
    text: str
    descriptor: bytes = b""
    """Of Protobuf: the `FileDescriptorProto` that `text` stands for."""
    references: References = ()
    metadata: SchemaMetadata | None = None

    @property
    def size_bytes(self) -> int:
        """What counts against `SCHEMA_BYTES_MAX`."""
        others = msgspec.json.encode((self.references, self.metadata)) if self.references or self.metadata else b""
        return len(self.text.encode()) + len(others)

    def uses(self, reference: SchemaReference) -> bool:
        """Whether one of its references has an effect: only then it is part of the definition and the identity (C1)."""
        return self.schema_type != "PROTOBUF" or reference.name not in BUILT_IN_FILES


class StoredSchema(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The schema of an id, which never changes (C1)."""

    schema_id: Number
    guid: UUID | None = None
    other_guids: Annotated[tuple[UUID, ...], Meta(max_length=OTHER_GUIDS_MAX)] = ()
    """Those that it had in the registries from which it was imported later."""
    fingerprint: bytes = b""
    """Equal for two spellings of one schema. An import computes it again."""
    source: SchemaSource

    @property
    def guids(self) -> tuple[UUID, ...]:
        return self.other_guids if self.guid is None else (self.guid, *self.other_guids)


class StoredVersion(Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """A version of a subject."""

    subject: str
    version: Number
    schema_id: Number
    created_ms: int = 0
    is_deleted: bool = False
    """Soft deletion: lists leave it out, but its records can still be read."""


class RetiredId(Struct, frozen=True, kw_only=True, gc=False):
    """The id of a schema that was deleted permanently: no other schema may get it (C1)."""

    schema_id: Number
    fingerprint: bytes


class HighestId(Struct, frozen=True, gc=False):
    """Records may name the ids up to this one, even if their schemas are not here: new schemas get higher ones (C1)."""

    schema_id: Number


class SubjectSettings(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The settings of a subject; the empty subject has those of all others."""

    subject: str
    level: Level | None = None
    mode: Mode | None = None
    normalize: bool | None = None
    """Kept for tools that set it and read it back. It has no effect, because look-ups always normalize."""


Entry: TypeAlias = StoredSchema | StoredVersion | RetiredId | HighestId | SubjectSettings


class Removal(Struct, frozen=True):
    entry: Entry


Change: TypeAlias = Entry | Removal


class SchemaFile(Struct, frozen=True, array_like=True):
    """`name` is that of the reference; the schema itself has none."""

    name: str
    text: str
    descriptor: bytes = b""


class Definition(Struct, frozen=True, array_like=True, cache_hash=True):
    """All that it takes to parse a schema: each file stands after those that it uses, so the schema itself is last."""

    schema_type: SchemaType
    files: tuple[SchemaFile, ...]

    @property
    def size_bytes(self) -> int:
        return sum(len(file.text) + len(file.descriptor) for file in self.files)


def file_of(name: str, source: SchemaSource) -> SchemaFile:
    return SchemaFile(name, "" if source.descriptor else source.text, source.descriptor)


def fingerprint_of(source: SchemaSource, digest: bytes, referenced: Iterable[bytes]) -> bytes:
    """The identity of a schema. `digest`: of its canonical form; `referenced`: the fingerprint of each reference."""
    references = sorted(
        (reference, fingerprint)
        for reference, fingerprint in zip(source.references, referenced, strict=True)
        if source.uses(reference)
    )
    parts = source.schema_type, digest, references, source.metadata
    return hashlib.sha256(msgspec.json.encode(parts, order="sorted")).digest()
