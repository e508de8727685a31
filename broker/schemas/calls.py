"""What any node asks of the registry's coordinator. The names of the calls and of their fields are sent to it."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, Literal, TypeAlias

from msgspec import Struct

from broker.calls.messages import BrokerCall
from schemas.copies import RegistryPart
from schemas.errors import Code, RegistryError
from schemas.model import Definition, Level, Mode, SchemaSource, StoredSchema, StoredVersion, SubjectSettings
from wire.errors import ErrorCode, RefusedError

ANSWER_S: Final = 20.0
"""The coordinator answers every call in this time."""

Deleted: TypeAlias = Literal["without", "with", "only"]


class Registered(Struct, frozen=True):
    version: StoredVersion
    schema: StoredSchema
    is_new: bool = False


class KnownSchema(Struct, frozen=True):
    """A schema with all that a node needs to serve it and to convert its records."""

    schema: StoredSchema
    definition: Definition
    subjects: frozenset[str]
    """Those that have it, also in a soft-deleted version."""


class Origin(Struct, frozen=True):
    """For whom a node sends a call that needs the coordinator's worker. Released nodes neither send nor read this."""

    user: str
    """The name under which the client takes turns."""
    ticket: str
    """Names this call in `DropSchemaWork`."""


class ListSubjects(BrokerCall[list[str]], frozen=True):
    prefix: str
    deleted: Deleted


class ListSubjectVersions(BrokerCall[list[StoredVersion]], frozen=True):
    """In ascending order."""

    subjects: list[str]
    deleted: Deleted
    latest_only: bool = False


class GetSubjectVersion(BrokerCall[Registered], frozen=True):
    subject: str
    version: int
    deleted: bool = False
    properties: dict[str, str] | None = None
    """Instead of `version`: the last one whose metadata has these."""


class GetSchemas(BrokerCall[list[KnownSchema | None]], frozen=True):
    """Each is an id, or a GUID as text. The answer may have only the first ones."""

    keys: list[int | str]


class ListSchemaVersions(BrokerCall[list[StoredVersion]], frozen=True):
    schema_id: int


class ListSchemaUsers(BrokerCall[list[str]], frozen=True):
    """The subjects that have a schema or refer to it. It is named by its id, or by a subject and a version."""

    schema: int | tuple[str, int]


class ListReferringSchemas(BrokerCall[list[StoredVersion]], frozen=True):
    subject: str
    version: int


class LookUpSchema(BrokerCall[Registered], frozen=True):
    subject: str
    source: SchemaSource
    deleted: bool = False
    origin: Origin | None = None


class CheckSchema(BrokerCall[list[str]], frozen=True):
    """Why it is not compatible with a version; with None, why a registration would be refused."""

    subject: str
    source: SchemaSource
    version: int | None
    has_empty_metadata: bool = False
    drafts: dict[str, SchemaSource] | None = None
    """By subject: a schema that is not registered yet, and that references to the version `LATEST` mean."""
    origin: Origin | None = None


class GetSubjectSettings(BrokerCall[tuple[SubjectSettings, SubjectSettings]], frozen=True):
    """The subject's own, and those in force."""

    subject: str


class GetHighestSchemaId(BrokerCall[int], frozen=True):
    """0 if none was given."""


class ExportedPart(Struct, frozen=True):
    part: RegistryPart
    next_page: str | None


class ExportRegistry(BrokerCall[ExportedPart], frozen=True):
    """All pages that follow the first are of the state that the registry had then."""

    page: str | None = None


class RegisterSchema(BrokerCall[Registered], frozen=True):
    subject: str
    source: SchemaSource
    version: int | None = None
    schema_id: int | None = None
    """Only in the mode IMPORT; it may come with a GUID, as text."""
    guid: str | None = None
    has_empty_metadata: bool = False
    """The client has sent empty metadata, so the version must not inherit any.

    `source` can't say so: a coordinator of an older release would make the empty metadata part of the fingerprint.
    """
    origin: Origin | None = None


class DeleteVersions(BrokerCall[list[int]], frozen=True):
    subject: str
    version: int | None
    permanent: bool


class SetSubjectLevel(BrokerCall[SubjectSettings], frozen=True):
    """Answered with the subject's former settings."""

    subject: str
    level: Level | None


class SetSubjectNormalize(BrokerCall[None], frozen=True):
    """Sent only from metadata version 5 on."""

    subject: str
    normalize: bool | None


class SetSubjectMode(BrokerCall[SubjectSettings], frozen=True):
    subject: str
    mode: Mode | None
    force: bool = False


class ImportRegistry(BrokerCall[int], frozen=True):
    """Answered with the number of versions that are new."""

    part: RegistryPart
    validate_only: bool
    origin: Origin | None = None


class ForgetSchemas(BrokerCall[None], frozen=True):
    """From the coordinator to every node, after a permanent deletion."""


class DropSchemaWork(BrokerCall[None], frozen=True):
    """The client of a call has left, so the coordinator need not begin further jobs for it."""

    ticket: str


COORDINATOR_CALLS: Final = tuple(
    call
    for call in BrokerCall.__subclasses__()
    if call.__module__ == __name__ and call not in (ForgetSchemas, DropSchemaWork)
)
"""The calls above that the registry's coordinator answers."""
WORKING_CALLS: Final = (LookUpSchema, CheckSchema, RegisterSchema, ImportRegistry)
"""These need the coordinator's worker, and have an `origin`."""
ADDING_CALLS: Final = (RegisterSchema, SetSubjectLevel, SetSubjectNormalize, SetSubjectMode, ImportRegistry)
"""The first of these creates the registry's log."""


@contextmanager
def refusals_as_sent() -> Iterator[None]:
    """Turn a RegistryError into the error that travels between brokers; `refusals_as_received` turns it back.

    A reply has no field for the registry's own code, and released nodes refuse a new one. So the error is a
    POLICY_VIOLATION whose message begins with that code. Only these two functions know this.
    """
    try:
        yield
    except RegistryError as error:
        raise RefusedError(ErrorCode.POLICY_VIOLATION, f"{error.code.value} {error.message}") from None


@contextmanager
def refusals_as_received() -> Iterator[None]:
    """Raise the RegistryError that the coordinator has sent through `refusals_as_sent`."""
    try:
        yield
    except RefusedError as refused:
        if refused.code is not ErrorCode.POLICY_VIOLATION:
            raise
        code, _, message = refused.message.partition(" ")
        raise RegistryError(Code(int(code)), message) from None
