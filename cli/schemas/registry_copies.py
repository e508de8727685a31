"""Reads a schema registry into a `RegistryCopy`, and imports such a copy into the cluster.

The whole copy is checked before any part of it is written.
"""

from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from itertools import filterfalse
from typing import Any, Final, TypeVar
from uuid import UUID

import msgspec
from msgspec import Struct, structs

from cli.client.http_client import HttpClient, RequestFailure
from cli.client.smaller_requests import ask_in_parts, is_too_large_for_proxy
from cli.terminal.failure import Failure
from kraft_log.core.protocol.calls import Call
from kraft_log.core.requests.session import CALLS
from schemas.copies import RegistryCopy, parts_of, single_versions
from schemas.errors import RegistryError
from schemas.foreign_settings import unapplied_settings
from schemas.model import (
    GLOBAL,
    SCHEMA_TYPES,
    Level,
    Mode,
    Number,
    SchemaMetadata,
    SchemaReference,
    SchemaSource,
    StoredSchema,
    StoredVersion,
    SubjectSettings,
)
from schemas.registry import VersionKey
from schemas.subjects import DEFAULT_CONTEXT, subject_named, topic_of

Item = TypeVar("Item")

PROBED_IDS: Final = 10
"""How many ids above the highest listed one an import asks for. Some of them may have been deleted for good."""
EXPORT_ATTEMPTS: Final = 3
ATTEMPT_S: Final = 30.0
"""How long a node may take to answer. It is long because the node waits for the coordinator's checks of schemas."""


class _Version(Struct, rename="camel"):
    id: Number
    schema: str
    schema_type: str = "AVRO"
    guid: UUID | None = None
    references: tuple[SchemaReference, ...] | None = None
    metadata: SchemaMetadata | None = None
    rule_set: dict[str, Any] | None = None
    ts: int | None = None
    deleted: bool | None = None


class _Config(Struct, rename="camel"):
    compatibility_level: Level | None = None
    normalize: bool | None = None


class _Mode(Struct):
    mode: str | None = None


@dataclass(frozen=True, slots=True)
class ForeignCopy:
    """The copy of another registry, together with what was read there but can't be imported."""

    copy: RegistryCopy
    left_out: dict[VersionKey, str]
    """The reason why each (subject, version) is left out of the import."""
    unapplied_settings: dict[str, list[str]]
    """For each subject, the settings that it has in the other registry and that the import does not apply."""
    ids: dict[VersionKey, int]
    """The schema id of every (subject, version) that was read, including the versions that are not imported."""


class _Use(Struct):
    """A version of a subject that has some schema."""

    subject: str
    version: Number


class _Page(Struct):
    part: RegistryCopy
    next_page: str | None


def export_registry(client: HttpClient) -> RegistryCopy:
    """Return a complete copy of the cluster's own registry, read page by page.

    If the registry's coordinator moves meanwhile, the export starts again, up to EXPORT_ATTEMPTS times in all.
    """
    attempts = 0
    copy = RegistryCopy()
    page_name = None
    while True:
        try:
            answer = client.request(CALLS.export_schemas(page=page_name), attempt_s=ATTEMPT_S)
        except RequestFailure as failure:
            if not page_name or failure.status != HTTPStatus.NOT_FOUND or (attempts := attempts + 1) == EXPORT_ATTEMPTS:
                raise
            copy = RegistryCopy()
            page_name = None
            continue
        page = msgspec.json.decode(answer.body, type=_Page)
        copy.add(page.part.entries())
        if page.next_page is None:
            return copy
        page_name = page.next_page


def _all_pages(read_page: Callable[[int | None], Iterable[Item]]) -> list[Item]:
    """Read a list from ever higher offsets until a page brings nothing new, because a registry may limit its lists."""
    found: dict[Item, None] = {}
    while new := [item for item in read_page(len(found) or None) if item not in found]:
        found.update(dict.fromkeys(new))
    return list(found)


class RegistryReader:
    """Reads any schema registry that has Confluent's API. `base` is the URL path in front of its routes."""

    def __init__(self, client: HttpClient, base: str = "") -> None:
        self._client = client
        self._base = base
        self._schemas: dict[int, StoredSchema] = {}
        self._versions: dict[VersionKey, StoredVersion] = {}
        self._left_out: dict[VersionKey, str] = {}
        self._unapplied_settings: dict[str, list[str]] = {}
        self._ids: dict[VersionKey, int] = {}

    def read(self, is_wanted: Callable[[str], object] | None) -> RegistryCopy:
        """Return a copy of the subjects that `is_wanted` accepts, with their levels and all schemas that they refer to.

        If `is_wanted` is None, copy all subjects, and also the registry's global level.
        """
        subjects = list(filter(is_wanted, self._subjects()))
        for subject in subjects:
            numbers = self._numbers(subject, deleted=True)
            # List the live versions second. Otherwise a version registered in between would count as deleted.
            live = set(self._numbers(subject, deleted=None))
            for number in numbers:
                self._add(subject, number, is_deleted=number not in live)
        owners = [subject for subject in subjects if _fault_of_name(subject) is None]
        if is_wanted is None:
            owners.insert(0, GLOBAL)
        settings = [self._settings(subject) for subject in owners]
        waiting = [reference for schema in self._schemas.values() for reference in schema.source.references]
        for reference in waiting:
            version_key = reference.subject, reference.version
            if version_key not in self._versions and version_key not in self._left_out:
                try:
                    waiting += self._add(*version_key, is_deleted=False)
                except RequestFailure as failure:
                    if failure.status != HTTPStatus.NOT_FOUND:
                        raise
                    self._left_out[version_key] = "a schema refers to it, but that registry does not have it"
        return RegistryCopy(
            schemas=list(self._schemas.values()),
            versions=list(self._versions.values()),
            settings=[own for own in settings if own != SubjectSettings(subject=own.subject)],
        )

    def read_to_import(self, is_wanted: Callable[[str], object] | None) -> ForeignCopy:
        """Return the copy that `read` makes, together with the versions and settings that the copy lacks.

        The copy's highest id also covers the subjects that are not wanted, so that the cluster never gives one of their
        ids to a new schema (C1).
        """
        copy = self.read(is_wanted)
        subjects = {version.subject for version in copy.versions}
        owners = sorted(filter(is_wanted, subjects)) if is_wanted else [GLOBAL, *sorted(subjects)]
        for subject in owners:
            if (mode := self._mode(subject)) not in (None, Mode.READWRITE):
                self._unapplied_settings.setdefault(subject, []).append(f"the mode {mode}")
        if is_wanted is not None:
            for subject in filterfalse(is_wanted, self._subjects()):
                self._note_ids_of(subject)
        copy.highest_id = max(self._ids.values(), default=None)
        self._check_no_later_ids(copy.highest_id or 0)
        return ForeignCopy(copy, self._left_out, self._unapplied_settings, self._ids)

    def other_levels(
        self, copy: RegistryCopy, is_wanted: Callable[[str], object] | None
    ) -> dict[str, tuple[Level | None, Level | None]]:
        """Return the subjects of `copy` whose own compatibility level in this registry differs from that in the copy.

        Each value is (level here, level in the copy). `copy` must come from `read` with the same `is_wanted`.
        """
        wanted: dict[str, Level | None] = {GLOBAL: Level.BACKWARD} if is_wanted is None else {}
        wanted |= dict.fromkeys(filter(is_wanted, (version.subject for version in copy.versions)))
        wanted |= {own.subject: own.level for own in copy.settings if own.level is not None}
        levels = {subject: (self._config(subject).compatibility_level, level) for subject, level in wanted.items()}
        return {subject: pair for subject, pair in levels.items() if pair[0] is not pair[1]}

    def _subjects(self) -> list[str]:
        return _all_pages(lambda offset: self._get(CALLS.list_subjects(deleted=True, offset=offset), list[str]))

    def _numbers(self, subject: str, *, deleted: bool | None) -> list[int]:
        """Return the numbers of the subject's versions, which are none if the registry does not have the subject."""
        call = partial(CALLS.list_subject_versions, subject, deleted=deleted)
        return _all_pages(lambda offset: self._find(call(offset=offset), list[Number]) or ())

    def _check_no_later_ids(self, highest_id: int) -> None:
        """Raise Failure if the registry has a schema beyond those that it has listed, whose id would be used again.

        Some registries end their lists at a limit, and have no further pages.
        """
        for schema_id in range(highest_id + 1, highest_id + 1 + PROBED_IDS):
            try:
                self._get(CALLS.get_schema_by_id(schema_id), dict[str, Any])
            except RequestFailure as failure:
                if failure.status in (HTTPStatus.NOT_FOUND, HTTPStatus.FORBIDDEN):
                    continue
                raise
            if self._is_listed(schema_id):  # it was registered during the read, and so were all later ones
                return
            raise Failure(
                f"{self._client.server} has schema {schema_id}, but its lists of subjects and versions end at schema "
                f"{highest_id}, and nothing was imported. Raise that registry's limit for lists, or let this user "
                "read all its subjects"
            )

    def _is_listed(self, schema_id: int) -> bool:
        """Whether the registry's lists of subjects and versions lead to this schema now."""
        uses = self._find(CALLS.list_schema_versions(schema_id, deleted=True), list[_Use]) or ()
        subjects = set(self._subjects())
        return any(use.subject in subjects and use.version in self._numbers(use.subject, deleted=True) for use in uses)

    def _version(self, subject: str, number: int) -> _Version:
        version: _Version = self._get(CALLS.get_subject_version(subject, number, deleted=True), _Version)
        self._ids[subject, number] = version.id
        return version

    def _note_ids_of(self, subject: str) -> None:
        """Record the schema ids of a subject that is not imported.

        A subject that is forbidden or gone is skipped, because it must not stop an import that does not want it.
        """
        try:
            for number in self._numbers(subject, deleted=True):
                self._version(subject, number)
        except RequestFailure as failure:
            if failure.status not in (HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND):
                raise

    def _add(self, subject: str, number: int, *, is_deleted: bool) -> tuple[SchemaReference, ...]:
        """Read a version, and add it to the copy or to the left-out versions.

        Return its references if it was copied.
        """
        version = self._version(subject, number)
        if (fault := _fault_of_name(subject)) is not None:
            self._left_out[subject, number] = fault
        elif version.rule_set and any(version.rule_set.values()):
            self._left_out[subject, number] = "it has rules, which Kraft does not apply"
        elif version.schema_type not in SCHEMA_TYPES:
            self._left_out[subject, number] = f"it is of the type {version.schema_type}, which Kraft does not know"
        else:
            references = tuple(
                structs.replace(reference, subject=reference.subject.removeprefix(DEFAULT_CONTEXT))
                for reference in version.references or ()
            )
            metadata = None if version.metadata == SchemaMetadata() else version.metadata
            source = SchemaSource(
                schema_type=version.schema_type, text=version.schema, references=references, metadata=metadata
            )
            self._schemas[version.id] = StoredSchema(schema_id=version.id, guid=version.guid, source=source)
            self._versions[subject, number] = StoredVersion(
                subject=subject,
                version=number,
                schema_id=version.id,
                created_ms=version.ts or 0,
                is_deleted=is_deleted or bool(version.deleted),
            )
            return references
        return ()

    def _settings(self, subject: str) -> SubjectSettings:
        """Read the compatibility level and `normalize` of a subject, or of the whole registry for GLOBAL.

        The registry's level is left out if it is the default, so that it does not count as explicitly set after an
        import.
        """
        config = self._config(subject)
        is_default = subject == GLOBAL and config.compatibility_level is Level.BACKWARD
        level = None if is_default else config.compatibility_level
        return SubjectSettings(subject=subject, level=level, normalize=config.normalize)

    def _config(self, subject: str) -> _Config:
        document = (
            self._find(
                CALLS.get_global_config() if subject == GLOBAL else CALLS.get_subject_config(subject), dict[str, Any]
            )
            or {}
        )
        if names := unapplied_settings(document):
            self._unapplied_settings[subject] = names
        try:
            return msgspec.convert(document, _Config)
        except msgspec.ValidationError as error:
            raise Failure(
                f"{self._client.server} does not respond to /config as a schema registry does: {error}"
            ) from None

    def _mode(self, subject: str) -> str | None:
        """Return the mode of a subject or of the registry, or None if the registry refuses to give it.

        Modes are only reported and not imported, so a registry that lacks or hides them is no reason to stop.
        """
        with suppress(RequestFailure):
            answer: _Mode = self._get(
                CALLS.get_global_mode() if subject == GLOBAL else CALLS.get_subject_mode(subject), _Mode
            )
            return answer.mode
        return None

    def _find(self, call: Call[object], kind: Any) -> Any:
        try:
            return self._get(call, kind)
        except RequestFailure as failure:
            if failure.status != HTTPStatus.NOT_FOUND:
                raise
            return None

    def _get(self, call: Call[object], kind: Any) -> Any:
        call = call._replace(target=self._base + call.target, shapes=None)
        # Such a registry sends a long list in one answer, so each of two attempts gets the whole time.
        answer = self._client.request(call, attempt_s=ATTEMPT_S, timeout_s=2 * self._client.timeout_s)
        try:
            return msgspec.json.decode(answer.body, type=kind)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise Failure(
                f"{self._client.server} does not respond to {call.target} as a schema registry does: {error}"
            ) from None


def _fault_of_name(subject: str) -> str | None:
    if subject.startswith(":."):
        return "it is in a context, and Kraft has only the default one"
    try:
        subject_named(subject)
    except RegistryError as error:
        return error.message
    return None


def read_schemas_of(client: HttpClient, topics: Collection[str]) -> RegistryCopy:
    """Return a copy of the subjects that belong to these topics. This needs only the right to describe the topics."""
    copy = RegistryReader(client).read(lambda subject: topic_of(subject) in topics)
    copy.highest_id = read_highest_id(client) or None
    return copy


def read_highest_id(client: HttpClient) -> int:
    return client.api.using(attempt_s=ATTEMPT_S).get_highest_schema_id()["highest_id"]


def check_import(client: HttpClient, copy: RegistryCopy) -> None:
    """Raises RequestFailure if the cluster would refuse a part of the copy."""
    _send_parts(client, copy, validate_only=True)


def import_copy(client: HttpClient, copy: RegistryCopy) -> int:
    """Import the copy into the cluster, and return how many versions were new.

    Call `check_import` first, because the copy is written in parts.
    """
    return _send_parts(client, copy, validate_only=None)


def _send_parts(client: HttpClient, copy: RegistryCopy, *, validate_only: bool | None) -> int:
    call = CALLS.import_schemas({}, validate_only=validate_only)

    def send(part: RegistryCopy) -> int:
        whole = call._replace(body=msgspec.json.encode(part))
        # Versions need their schemas in the same request, while settings and retired ids can be divided anywhere.
        answers = [client.ask(whole)] if part.versions else ask_in_parts(client, whole)
        return sum(answer["added_versions"] for answer in answers)

    added_count = 0
    for part in parts_of(copy):
        try:
            added_count += send(part)
        except RequestFailure as failure:
            if not is_too_large_for_proxy(failure) or not part.versions:
                raise
            added_count += sum(send(single) for _, single in single_versions(part))
    return added_count
