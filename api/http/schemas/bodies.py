"""The bodies, answers and queries of the registry's routes, with the names that Confluent's API has.

Clients of many versions send fields and parameters that mean nothing here, and these are ignored. Those that would have
an effect there, such as rules, are refused.
"""

import base64
from collections.abc import Mapping
from typing import Annotated, Any, Final
from uuid import UUID

from msgspec import UNSET, Meta, Struct, UnsetType

from api.http.protocol.answers import Answer
from api.http.protocol.query import LenientQuery
from schemas.errors import Code, RegistryError, invalid_schema, shorten
from schemas.metadata_rules import in_one_spelling
from schemas.model import (
    NUMBER_MAX,
    REFERENCES_MAX,
    SCHEMA_TYPES,
    Level,
    Mode,
    References,
    SchemaMetadata,
    SchemaReference,
    SchemaSource,
    SchemaType,
    StoredSchema,
    StoredVersion,
)
from schemas.subjects import subject_named

SERIALIZED: Final = "serialized"
OptionalNumber = Annotated[int, Meta(ge=-1, le=NUMBER_MAX)]


class SchemaQuery(LenientQuery):
    format: str = ""
    """`serialized`: a Protobuf schema as its descriptor in base64."""


class VersionQuery(SchemaQuery):
    deleted: bool = False
    """Find a soft-deleted version too."""


class PageQuery(LenientQuery):
    offset: Annotated[int, Meta(le=NUMBER_MAX)] = 0
    """Leave out so many of the first items."""
    limit: OptionalNumber = -1
    """Return at most so many; -1: all."""

    def page_of(self, items: list[Any]) -> list[Any]:
        return items[self.offset : self.offset + self.limit if self.limit > 0 else None]


class DeletedQuery(PageQuery):
    deleted: bool = False
    """List what is soft-deleted too."""


class RegisterSchemaRequest(Struct, rename="camel", kw_only=True):
    """A schema."""

    schema: str = ""
    """Its text; of Protobuf also a `FileDescriptorProto` in base64."""
    schema_type: str | None = None
    """`AVRO` (the default), `JSON` or `PROTOBUF`."""
    references: References | None = None
    metadata: SchemaMetadata | None = None
    """Without it, a new version has that of the last one; `{}` gives it none."""
    version: OptionalNumber | None = None
    """The number that the new version must get."""
    id: OptionalNumber | None = None
    """Only in the mode IMPORT."""
    guid: UUID | None = None
    """Only with `id`."""

    def source(self) -> SchemaSource:
        kind = (self.schema_type or "AVRO").upper()
        if kind not in SCHEMA_TYPES:
            raise invalid_schema(f"schemaType must be one of {', '.join(SCHEMA_TYPES)}, not {shorten(kind)!r}")
        references = tuple(
            SchemaReference(one.name, subject_named(one.subject), one.version) for one in self.references or ()
        )
        metadata = in_one_spelling(self.metadata)
        return SchemaSource(schema_type=kind, text=self.schema, references=references, metadata=metadata)

    @property
    def has_empty_metadata(self) -> bool:
        return self.metadata is not None and in_one_spelling(self.metadata) is None


class DraftSchema(Struct, kw_only=True):
    """A schema that would be registered before the one that is checked, and that has the same type."""

    subject: str
    schema: str
    references: Annotated[tuple[SchemaReference, ...], Meta(max_length=REFERENCES_MAX)] = ()


class CheckSchemaRequest(RegisterSchemaRequest, rename="camel", kw_only=True):
    """A schema to check."""

    drafts: Annotated[tuple[DraftSchema, ...], Meta(max_length=REFERENCES_MAX)] = ()
    """Only in Kraft: a reference to the version -1 of a draft's subject means that draft."""

    def draft_sources(self) -> dict[str, SchemaSource]:
        return {
            subject_named(draft.subject): RegisterSchemaRequest(
                schema=draft.schema, schema_type=self.schema_type, references=draft.references
            ).source()
            for draft in self.drafts
        }


class Unsupported(Struct, rename="camel"):
    """The fields of schemas whose effect this registry does not have."""

    rule_set: Any = None
    schema_tags_to_add: Any = None
    schema_tags_to_remove: Any = None

    def refuse(self) -> None:
        for name, sent in zip(self.__struct_fields__, self.__struct_encode_fields__, strict=True):
            value = getattr(self, name)
            if any(value.values()) if isinstance(value, dict) else value:
                message = f"this registry does not apply {sent}, and would not honour it: leave it out"
                raise RegistryError(Code.NOT_PERMITTED, message)


class SchemaString(Answer, rename="camel", kw_only=True):
    """A schema."""

    id: int
    guid: UUID | None
    schema_type: SchemaType
    schema: str
    """As it was registered first; a Protobuf descriptor as the text of its file."""
    references: tuple[SchemaReference, ...] | UnsetType = UNSET
    metadata: SchemaMetadata | UnsetType = UNSET


class RegisteredSchema(SchemaString, rename="camel", kw_only=True):
    """A version of a subject, with its schema."""

    subject: str
    version: int
    ts: int
    """When it was registered, in ms since the epoch."""
    deleted: bool


class SubjectVersion(Answer):
    subject: str
    version: int


def schema_text(schema: StoredSchema, form: str) -> str:
    source = schema.source
    return base64.b64encode(source.descriptor).decode() if form == SERIALIZED and source.descriptor else source.text


def _fields_of(schema: StoredSchema, form: str) -> Mapping[str, Any]:
    source = schema.source
    return {
        "id": schema.schema_id,
        "guid": schema.guid,
        "schema_type": source.schema_type,
        "schema": schema_text(schema, form),
        "references": source.references or UNSET,
        "metadata": source.metadata or UNSET,
    }


def schema_string(schema: StoredSchema, form: str) -> SchemaString:
    return SchemaString(**_fields_of(schema, form))


def registered_schema(version: StoredVersion, schema: StoredSchema, form: str) -> RegisteredSchema:
    return RegisteredSchema(
        subject=version.subject,
        version=version.version,
        ts=version.created_ms,
        deleted=version.is_deleted,
        **_fields_of(schema, form),
    )


class CompatibilityCheck(Answer):
    is_compatible: bool
    messages: list[str]
    """With `verbose`: each place that is not compatible, and why."""


class LevelUpdate(Struct, rename="camel"):
    compatibility: str | None = None
    """`NONE`, `BACKWARD`, `FORWARD` or `FULL`; the last three also with `_TRANSITIVE`."""
    compatibility_level: str | None = None
    """The same, as the answers name it."""
    normalize: bool | None = None
    """It is only stored: all spellings of a schema are the same one, whatever it says."""


class UpdatedLevel(Answer):
    compatibility: Level | UnsetType = UNSET
    normalize: bool | UnsetType = UNSET


class CurrentLevel(Answer, rename="camel"):
    compatibility_level: Level | UnsetType = UNSET
    """Missing only for a subject that has set nothing but `normalize`."""
    normalize: bool | UnsetType = UNSET


class ModeUpdate(Struct):
    mode: str | None = None
    """`READWRITE`, `READONLY` or `IMPORT`."""


class CurrentMode(Answer):
    mode: Mode
