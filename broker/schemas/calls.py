"""The calls that any node sends to the registry's coordinator.

The names of the classes and of their fields are sent to the other node, so they are part of the protocol.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, Literal, TypeAlias

from msgspec import UNSET, Struct, UnsetType

from broker.calls.messages import BrokerCall
from broker.errors import RegistryRefusalError
from schemas.copies import RegistryPart
from schemas.errors import Code, RegistryError
from schemas.model import Definition, Level, Mode, SchemaSource, StoredSchema, StoredVersion, SubjectSettings

ANSWER_S: Final = 20.0
"""The time within which the coordinator answers every call, if need be with a timeout error."""

Deleted: TypeAlias = Literal["without", "with", "only"]
"""Whether a listing leaves out what is soft-deleted, includes it, or has nothing else."""


class Registered(Struct, frozen=True):
    """A version of a subject with its schema. `is_new` is true if the call has just registered it."""

    version: StoredVersion
    schema: StoredSchema
    is_new: bool = False


class KnownSchema(Struct, frozen=True):
    """A schema with all that a node needs to serve it and to convert its records."""

    schema: StoredSchema
    definition: Definition
    subjects: frozenset[str]
    """The subjects that have a version with this schema, including soft-deleted versions."""


class Origin(Struct, frozen=True):
    """Names the client behind a call that needs the coordinator's worker process."""

    user: str
    """The name under which the client takes turns at the worker process (see `fair_lock.user_of`)."""
    ticket: str
    """A random id of the call, by which `DropSchemaWork` can refer to it."""


class ListSubjects(BrokerCall[list[str]], frozen=True):
    prefix: str
    deleted: Deleted


class ListSubjectVersions(BrokerCall[list[StoredVersion]], frozen=True):
    """Asks for the versions of these subjects. The answer has each subject's versions in ascending order."""

    subjects: list[str]
    deleted: Deleted
    latest_only: bool = False


class GetSubjectVersion(BrokerCall[Registered], frozen=True):
    subject: str
    version: int
    deleted: bool = False
    properties: dict[str, str] | None = None
    """If set, `version` is ignored, and the call asks for the newest version whose metadata has these properties."""


class GetSchemas(BrokerCall[list[KnownSchema | None]], frozen=True):
    """Asks for schemas by id, or by GUID as text. The answer has None for a schema that does not exist.

    A large answer covers only the first keys, and the caller must ask again for the rest.
    """

    keys: list[int | str]


class ListSchemaVersions(BrokerCall[list[StoredVersion]], frozen=True):
    """Asks for all versions, in any subject, that have the schema with this id."""

    schema_id: int


class ListSchemaUsers(BrokerCall[list[str]], frozen=True):
    """Asks for the subjects that have a schema, or refer to it directly or through other schemas.

    `schema` is the schema's id, or a pair of subject and version.
    """

    schema: int | tuple[str, int]


class ListReferringSchemas(BrokerCall[list[StoredVersion]], frozen=True):
    """Asks for the live versions whose schemas have a reference to this version."""

    subject: str
    version: int


class LookUpSchema(BrokerCall[Registered], frozen=True):
    subject: str
    source: SchemaSource
    deleted: bool = False
    origin: Origin | None = None


class CheckSchema(BrokerCall[list[str]], frozen=True):
    """Asks why a schema is incompatible with a version of the subject. An empty answer means that it is compatible.

    If `version` is None, the schema is checked against the same versions as in a registration.
    """

    subject: str
    source: SchemaSource
    version: int | None
    has_empty_metadata: bool = False
    drafts: dict[str, SchemaSource] | None = None
    """Schemas that are not registered yet, by subject. A reference to such a subject's `LATEST` means its draft."""
    origin: Origin | None = None
    level: Level | UnsetType = UNSET
    """The level to check by, in place of the subject's."""


class GetSubjectSettings(BrokerCall[tuple[SubjectSettings, SubjectSettings]], frozen=True):
    """Asks for a subject's settings. The answer is a pair: the subject's own settings, and the settings in force."""

    subject: str


class GetHighestSchemaId(BrokerCall[int], frozen=True):
    """Asks for the highest schema id that the registry has given out or skipped. The answer is 0 if there is none."""


class ExportedPart(Struct, frozen=True):
    part: RegistryPart
    next_page: str | None


class ExportRegistry(BrokerCall[ExportedPart], frozen=True):
    """Asks for one page of a copy of the registry. `page` is None at first, and then the last answer's `next_page`.

    All pages show the state that the registry had when the first page was requested.
    """

    page: str | None = None


class RegisterSchema(BrokerCall[Registered], frozen=True):
    subject: str
    source: SchemaSource
    version: int | None = None
    schema_id: int | None = None
    """The id that the schema must get, which only the mode IMPORT allows. `guid` may give its GUID too, as text."""
    guid: str | None = None
    has_empty_metadata: bool = False
    """Whether the client has sent empty metadata, so that the version must not inherit the last version's metadata."""
    origin: Origin | None = None


class DeleteVersions(BrokerCall[list[int]], frozen=True):
    """Deletes one version, or the whole subject if `version` is None. The answer has the deleted versions' numbers."""

    subject: str
    version: int | None
    permanent: bool


class SetSubjectLevel(BrokerCall[SubjectSettings], frozen=True):
    """Sets a subject's compatibility level, or unsets it with None. The answer has the subject's former settings."""

    subject: str
    level: Level | None


class SetSubjectNormalize(BrokerCall[None], frozen=True):
    """Sets a subject's `normalize`, or unsets it with None."""

    subject: str
    normalize: bool | None


class SetSubjectMode(BrokerCall[SubjectSettings], frozen=True):
    subject: str
    mode: Mode | None
    force: bool = False


class ImportRegistry(BrokerCall[int], frozen=True):
    """Imports one part of a copy of a registry. The answer is the number of versions that are new to this registry."""

    part: RegistryPart
    validate_only: bool
    origin: Origin | None = None


class ForgetSchemas(BrokerCall[None], frozen=True):
    """Makes a node clear its cache of schemas. The coordinator sends it to every node after a permanent deletion."""


class DropSchemaWork(BrokerCall[None], frozen=True):
    """Reports that the client of the call with this ticket has left, so the coordinator can drop its waiting jobs."""

    ticket: str


COORDINATOR_CALLS: Final = tuple(
    call
    for call in BrokerCall.__subclasses__()
    if call.__module__ == __name__ and call not in (ForgetSchemas, DropSchemaWork)
)
"""The calls above that the registry's coordinator answers."""
WORKING_CALLS: Final = (LookUpSchema, CheckSchema, RegisterSchema, ImportRegistry)
"""The calls that need the coordinator's worker process. Each has the field `origin`."""
ADDING_CALLS: Final = (RegisterSchema, SetSubjectLevel, SetSubjectNormalize, SetSubjectMode, ImportRegistry)
"""The calls that can add something to the registry. A node creates the registry's log before it sends the first."""


@contextmanager
def refusals_as_sent() -> Iterator[None]:
    """Turn a RegistryError into a RefusedError, which can be sent to another broker."""
    try:
        yield
    except RegistryError as error:
        raise RegistryRefusalError(error.code.value, error.message) from None


@contextmanager
def refusals_as_received() -> Iterator[None]:
    """Raise the RegistryError that the coordinator has sent through `refusals_as_sent`."""
    try:
        yield
    except RegistryRefusalError as refused:
        raise RegistryError(Code(refused.registry_code), refused.message) from None
