"""The bodies, answers and query parameters of the schema registry's routes, with the names of Confluent's API.

Clients of many versions send fields and parameters that mean nothing to Kraft, and these are ignored. Fields that would
have an effect in Confluent's registry, such as rules, are refused.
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
    """With `serialized`, a Protobuf schema is returned as its descriptor in base64, instead of as text."""


class VersionQuery(SchemaQuery):
    deleted: bool = False
    """Also find a version that is soft-deleted."""


class PageQuery(LenientQuery):
    offset: Annotated[int, Meta(le=NUMBER_MAX)] = 0
    """How many items to skip at the start of the list."""
    limit: OptionalNumber = -1
    """The most items to return, or -1 for all."""

    def page_of(self, items: list[Any]) -> list[Any]:
        return items[self.offset : self.offset + self.limit if self.limit > 0 else None]


class DeletedQuery(PageQuery):
    deleted: bool = False
    """Also list the items that are soft-deleted."""


class RegisterSchemaRequest(Struct, rename="camel", kw_only=True):
    """A schema to register or to look up."""

    schema: str = ""
    """The text of the schema. A Protobuf schema may also be given as a `FileDescriptorProto` in base64."""
    schema_type: str | None = None
    """The type of the schema: `AVRO` (the default), `JSON` or `PROTOBUF`."""
    references: References | None = None
    metadata: SchemaMetadata | None = None
    """The schema's metadata. If it is left out, a new version inherits the last version's metadata. `{}` means none."""
    version: OptionalNumber | None = None
    """The version number that the new version must get."""
    id: OptionalNumber | None = None
    """The id that the schema must get. It is allowed only in the mode IMPORT."""
    guid: UUID | None = None
    """The GUID that the schema must get. It is used only together with `id`."""

    def source(self) -> SchemaSource:
        kind = (self.schema_type or "AVRO").upper()
        if kind not in SCHEMA_TYPES:
            raise invalid_schema(f"schemaType must be one of {', '.join(SCHEMA_TYPES)}, not {shorten(kind)!r}")
        references = tuple(
            SchemaReference(reference.name, subject_named(reference.subject), reference.version)
            for reference in self.references or ()
        )
        metadata = in_one_spelling(self.metadata)
        return SchemaSource(schema_type=kind, text=self.schema, references=references, metadata=metadata)

    @property
    def has_empty_metadata(self) -> bool:
        """Whether the client has sent empty metadata, so that a new version must not inherit any."""
        return self.metadata is not None and in_one_spelling(self.metadata) is None


class DraftSchema(Struct, kw_only=True):
    """An unregistered schema that the checked schema may refer to. It has the same type as the checked schema."""

    subject: str
    schema: str
    references: Annotated[tuple[SchemaReference, ...], Meta(max_length=REFERENCES_MAX)] = ()


class CheckSchemaRequest(RegisterSchemaRequest, rename="camel", kw_only=True):
    """A schema whose compatibility is to be checked."""

    drafts: Annotated[tuple[DraftSchema, ...], Meta(max_length=REFERENCES_MAX)] = ()
    """Schemas that are not registered yet. A reference to version -1 of a draft's subject means that draft.

    This field is an extension of Kraft.
    """
    compatibility: Level | UnsetType = UNSET
    """The compatibility level to check by, in place of the subject's level. This field is an extension of Kraft."""

    def draft_sources(self) -> dict[str, SchemaSource]:
        return {
            subject_named(draft.subject): RegisterSchemaRequest(
                schema=draft.schema, schema_type=self.schema_type, references=draft.references
            ).source()
            for draft in self.drafts
        }


class Unsupported(Struct, rename="camel"):
    """The fields of a schema in Confluent's API that this registry does not implement, and refuses if they are set."""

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
    """A registered schema with its id."""

    id: int
    guid: UUID | None
    schema_type: SchemaType
    schema: str
    """The schema's text as it was first registered. A Protobuf descriptor is shown as the text of a `.proto` file."""
    references: tuple[SchemaReference, ...] | UnsetType = UNSET
    metadata: SchemaMetadata | UnsetType = UNSET


class RegisteredSchema(SchemaString, rename="camel", kw_only=True):
    """A version of a subject, with its schema."""

    subject: str
    version: int
    ts: int
    """When the version was registered, in ms since the epoch."""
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
    """Each place at which the schema is not compatible, with the reason. The list is empty without `verbose`."""


class LevelUpdate(Struct, rename="camel"):
    compatibility: str | None = None
    """The level: `NONE`, `BACKWARD`, `FORWARD` or `FULL`. The last three may also have the suffix `_TRANSITIVE`."""
    compatibility_level: str | None = None
    """Another name for `compatibility`. It is the name that the response to a GET uses."""
    normalize: bool | None = None
    """This setting is stored but has no effect, because all spellings of a schema always count as the same schema."""


class UpdatedLevel(Answer):
    compatibility: Level | UnsetType = UNSET
    normalize: bool | UnsetType = UNSET


class CurrentLevel(Answer, rename="camel"):
    compatibility_level: Level | UnsetType = UNSET
    """The compatibility level. It is missing only for a subject that has no setting of its own except `normalize`."""
    normalize: bool | UnsetType = UNSET


class ModeUpdate(Struct):
    mode: str | None = None
    """The mode to set: `READWRITE`, `READONLY` or `IMPORT`."""


class CurrentMode(Answer):
    mode: Mode
