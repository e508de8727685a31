"""The entries that the schema registry stores, and the registry's limits.

The field names of these structs are stored in the registry's log and in backups, so they must not change.
"""

import hashlib
from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import Annotated, Final, Literal, TypeAlias
from uuid import UUID

import msgspec
from msgspec import Meta, Struct

SCHEMA_BYTES_MAX: Final = 1024 * 1024
DEFINITION_BYTES_MAX: Final = 4 * SCHEMA_BYTES_MAX
"""The largest size of a schema together with all schemas that it refers to."""
DEPTH_MAX: Final = 100
"""How many levels deep the JSON of a schema may be nested."""
REFERENCES_MAX: Final = 100
"""How many schemas a schema may refer to, directly or through other schemas."""
VERSIONS_MAX: Final = 100_000
STORED_BYTES_MAX: Final = 256 * 1024 * 1024
NUMBER_MAX: Final = 2**31 - 1
"""The highest schema id, and the highest version number."""
SKIPPED_IDS: Final = VERSIONS_MAX
"""How many ids the registry skips after a log loss or a restore.

The last registrations may be lost then, and records may still name their ids (C1).
"""
OTHER_GUIDS_MAX: Final = 100
LATEST: Final = -1
"""The version number that stands for a subject's newest version."""
GLOBAL: Final = ""
"""The subject name under which the registry-wide settings are stored. A subject's own settings override them."""
_BUILT_IN_FOLDERS: Final = {
    "google/protobuf": "any api descriptor duration empty field_mask source_context struct timestamp type wrappers",
    "google/type": "calendar_period color date datetime dayofweek decimal expr fraction interval latlng localized_text "
    "money month phone_number postal_address quaternion timeofday",
    "confluent": "meta type/decimal type/variant types/decimal",
}
BUILT_IN_FILES: Final = frozenset(
    f"{folder}/{name}.proto" for folder, names in _BUILT_IN_FOLDERS.items() for name in names.split()
)
"""The files that a Protobuf schema can import without a reference. A reference with such a name is ignored.

Stored fingerprints depend on this set, because a fingerprint leaves out the ignored references.
"""

SchemaType: TypeAlias = Literal["AVRO", "JSON", "PROTOBUF"]
SCHEMA_TYPES: Final[tuple[SchemaType, ...]] = ("AVRO", "JSON", "PROTOBUF")
Number: TypeAlias = Annotated[int, Meta(ge=1, le=NUMBER_MAX)]
Names: TypeAlias = Annotated[tuple[str, ...], Meta(max_length=1_000)]


class Level(StrEnum):
    """A compatibility level: which versions of a subject must be able to read each other's records."""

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
    """The mode of a subject, which says what kinds of changes the subject accepts."""

    READWRITE = "READWRITE"
    READONLY = "READONLY"
    IMPORT = "IMPORT"


class SchemaReference(Struct, frozen=True, order=True):
    """Another schema that a schema uses."""

    name: str
    """The name by which the schema refers to the other one: an Avro type, a `$ref` address, or an imported file."""
    subject: str
    version: int


References: TypeAlias = Annotated[tuple[SchemaReference, ...], Meta(max_length=10 * REFERENCES_MAX)]


class SchemaMetadata(Struct, frozen=True, omit_defaults=True):
    """The tags and properties that a client stores with a schema. They are part of the schema's identity."""

    tags: Mapping[str, Names] | None = None
    properties: Mapping[str, str] | None = None
    sensitive: Names | None = None


class SchemaSource(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A schema as a client sends it: its type, text, references and metadata."""

    schema_type: SchemaType
    text: str
    descriptor: bytes = b""
    """For Protobuf, the serialized `FileDescriptorProto` that `text` compiles to. Empty for the other types."""
    references: References = ()
    metadata: SchemaMetadata | None = None

    @property
    def size_bytes(self) -> int:
        """The size of the text, the references and the metadata, which `SCHEMA_BYTES_MAX` limits."""
        others = msgspec.json.encode((self.references, self.metadata)) if self.references or self.metadata else b""
        return len(self.text.encode()) + len(others)

    def uses(self, reference: SchemaReference) -> bool:
        """Return whether `reference` has an effect, which a reference to a built-in Protobuf file has not.

        Only references with an effect are part of the schema's definition and of its fingerprint (C1).
        """
        return self.schema_type != "PROTOBUF" or reference.name not in BUILT_IN_FILES


class StoredSchema(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A registered schema with its id. An id always names the same schema."""

    schema_id: Number
    guid: UUID | None = None
    other_guids: Annotated[tuple[UUID, ...], Meta(max_length=OTHER_GUIDS_MAX)] = ()
    """More GUIDs of this schema, which later imports have brought from other registries."""
    fingerprint: bytes = b""
    """A hash that identifies the schema, and is equal for two spellings of it. An import computes the hash again."""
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
    """Whether the version is soft-deleted. Lists then leave the version out, but its records can still be read."""


class RetiredId(Struct, frozen=True, kw_only=True, gc=False):
    """The id of a schema that was deleted permanently: no other schema may get it."""

    schema_id: Number
    fingerprint: bytes


class HighestId(Struct, frozen=True, gc=False):
    """The highest schema id that may be in use, so that new schemas get higher ids (C1).

    Records may name any id up to this one, even if the registry does not have the schema with that id.
    """

    schema_id: Number


class SubjectSettings(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The settings of one subject. The settings of the subject "" are the defaults for all subjects."""

    subject: str
    level: Level | None = None
    mode: Mode | None = None
    normalize: bool | None = None
    """Confluent's `normalize` setting, which is stored only so that tools can set it and read it back.

    The setting has no effect, because look-ups always normalize.
    """


Entry: TypeAlias = StoredSchema | StoredVersion | RetiredId | HighestId | SubjectSettings


class Removal(Struct, frozen=True):
    """A change that removes `entry` from the registry. The log stores it as a tombstone."""

    entry: Entry


Change: TypeAlias = Entry | Removal


class SchemaFile(Struct, frozen=True, array_like=True):
    """One file of a `Definition`, given as text or as a Protobuf descriptor.

    `name` is the name of the reference that leads to the file. It is empty for the main schema.
    """

    name: str
    text: str
    descriptor: bytes = b""


class Definition(Struct, frozen=True, array_like=True, cache_hash=True):
    """A schema together with all schemas that it refers to, which is all that a parser needs.

    Each file comes after the files that it uses, so the main schema is the last file.
    """

    schema_type: SchemaType
    files: tuple[SchemaFile, ...]

    @property
    def size_bytes(self) -> int:
        return sum(len(file.text) + len(file.descriptor) for file in self.files)


def file_of(name: str, source: SchemaSource) -> SchemaFile:
    return SchemaFile(name, "" if source.descriptor else source.text, source.descriptor)


def fingerprint_of(source: SchemaSource, digest: bytes, referenced: Iterable[bytes]) -> bytes:
    """Return the hash that identifies a schema, from its type, content, references and metadata.

    `digest` is the hash of the schema's canonical form. `referenced` has the fingerprint of each referenced schema, in
    the order of `source.references`.
    """
    references = sorted(
        (reference, fingerprint)
        for reference, fingerprint in zip(source.references, referenced, strict=True)
        if source.uses(reference)
    )
    parts = source.schema_type, digest, references, source.metadata
    return hashlib.sha256(msgspec.json.encode(parts, order="sorted")).digest()
