"""Reads a registry into a copy, and imports a copy into the cluster. All of it is checked before any is written."""

from collections.abc import Callable, Collection
from http import HTTPStatus
from typing import Any, Final
from uuid import UUID

import msgspec
from msgspec import Struct

from cli.client.http_client import CLUSTER, HttpClient, RequestFailure, segment
from cli.terminal.failure import Failure
from schemas.copies import RegistryCopy, parts_of
from schemas.model import (
    GLOBAL,
    Level,
    Number,
    SchemaMetadata,
    SchemaReference,
    SchemaSource,
    SchemaType,
    StoredSchema,
    StoredVersion,
    SubjectSettings,
)
from schemas.subjects import topic_of

EXPORT_ATTEMPTS: Final = 3
ATTEMPT_S: Final = 30.0
"""A node waits for the registry's coordinator, and that for its checks."""


class _Version(Struct, rename="camel"):
    id: Number
    schema: str
    schema_type: SchemaType = "AVRO"
    guid: UUID | None = None
    references: tuple[SchemaReference, ...] | None = None
    metadata: SchemaMetadata | None = None
    rule_set: dict[str, Any] | None = None
    ts: int | None = None
    deleted: bool | None = None


class _Config(Struct, rename="camel"):
    compatibility_level: Level | None = None


class _Page(Struct):
    part: RegistryCopy
    next_page: str | None


def export_registry(client: HttpClient) -> RegistryCopy:
    """All of the cluster's own registry; an export begins again if its coordinator moves."""
    attempts = 0
    copy, query = RegistryCopy(), ""
    while True:
        try:
            answer = client.request("GET", f"{CLUSTER}/schemas:export{query}", repeatable=True, attempt_s=ATTEMPT_S)
        except RequestFailure as failure:
            if not query or failure.status != HTTPStatus.NOT_FOUND or (attempts := attempts + 1) == EXPORT_ATTEMPTS:
                raise
            copy, query = RegistryCopy(), ""
            continue
        page = msgspec.json.decode(answer.body, type=_Page)
        copy.add(page.part.entries())
        if page.next_page is None:
            return copy
        query = f"?page={segment(page.next_page)}"


class RegistryReader:
    """Reads any registry that has Confluent's API; `base` is the path before its routes."""

    def __init__(self, client: HttpClient, base: str = "") -> None:
        self._client = client
        self._base = base
        self._schemas: dict[int, StoredSchema] = {}
        self._versions: dict[tuple[str, int], StoredVersion] = {}

    def read(self, is_wanted: Callable[[str], object] | None) -> RegistryCopy:
        """The subjects with their levels and all that they refer to. None: all, and the level of the registry."""
        settings = []
        subjects: list[str] = list(filter(is_wanted, self._get("/subjects?deleted=true", list[str])))
        for subject in subjects:
            path = f"/subjects/{segment(subject)}/versions"
            numbers = self._find(f"{path}?deleted=true", list[Number]) or ()
            live = set(self._find(path, list[Number]) or ())  # second, or a version that is new would count as deleted
            for number in numbers:
                self._add(subject, number, is_deleted=number not in live)
            if (level := self._level(subject)) is not None:
                settings.append(SubjectSettings(subject=subject, level=level))
        if is_wanted is None and (level := self._level(GLOBAL)) not in (None, Level.BACKWARD):
            settings.append(SubjectSettings(subject=GLOBAL, level=level))
        waiting = [reference for schema in self._schemas.values() for reference in schema.source.references]
        for reference in waiting:
            if (reference.subject, reference.version) not in self._versions:
                waiting += self._add(reference.subject, reference.version, is_deleted=False).source.references
        return RegistryCopy(schemas=[*self._schemas.values()], versions=[*self._versions.values()], settings=settings)

    def other_levels(
        self, copy: RegistryCopy, is_wanted: Callable[[str], object] | None
    ) -> dict[str, tuple[Level | None, Level | None]]:
        """By subject of a copy that `read` has made: its own level here and that in the copy, if they differ."""
        wanted: dict[str, Level | None] = {GLOBAL: Level.BACKWARD} if is_wanted is None else {}
        wanted |= dict.fromkeys(filter(is_wanted, (version.subject for version in copy.versions)))
        wanted |= {one.subject: one.level for one in copy.settings}
        levels = {subject: (self._level(subject), level) for subject, level in wanted.items()}
        return {subject: pair for subject, pair in levels.items() if pair[0] is not pair[1]}

    def _add(self, subject: str, number: int, *, is_deleted: bool) -> StoredSchema:
        found: _Version = self._get(f"/subjects/{segment(subject)}/versions/{number}?deleted=true", _Version)
        if found.rule_set and any(found.rule_set.values()):
            raise Failure(
                f"version {number} of subject {subject!r} has rules, which Kraft does not apply: leave the subject "
                "out with `kraft schema import --subjects`"
            )
        metadata = None if found.metadata == SchemaMetadata() else found.metadata
        source = SchemaSource(
            schema_type=found.schema_type, text=found.schema, references=found.references or (), metadata=metadata
        )
        schema = self._schemas[found.id] = StoredSchema(schema_id=found.id, guid=found.guid, source=source)
        self._versions[subject, number] = StoredVersion(
            subject=subject,
            version=number,
            schema_id=found.id,
            created_ms=found.ts or 0,
            is_deleted=is_deleted or bool(found.deleted),
        )
        return schema

    def _level(self, subject: str) -> Level | None:
        config: _Config | None = self._find("/config" if subject == GLOBAL else f"/config/{segment(subject)}", _Config)
        return None if config is None else config.compatibility_level

    def _find(self, path: str, kind: Any) -> Any:
        try:
            return self._get(path, kind)
        except RequestFailure as failure:
            if failure.status != HTTPStatus.NOT_FOUND:
                raise
            return None

    def _get(self, path: str, kind: Any) -> Any:
        answer = self._client.request("GET", self._base + path, repeatable=True, attempt_s=ATTEMPT_S)
        try:
            return msgspec.json.decode(answer.body, type=kind)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise Failure(f"{self._client.server} does not answer {path} as a schema registry does: {error}") from None


def read_schemas_of(client: HttpClient, topics: Collection[str]) -> RegistryCopy:
    """The subjects of these topics; it takes only the right to describe them."""
    copy = RegistryReader(client).read(lambda subject: topic_of(subject) in topics)
    copy.highest_id = read_highest_id(client) or None
    return copy


def read_highest_id(client: HttpClient) -> int:
    answer = client.request("GET", f"{CLUSTER}/schemas:highest-id", repeatable=True, attempt_s=ATTEMPT_S)
    return int(answer.document()["highest_id"])


def check_import(client: HttpClient, copy: RegistryCopy) -> None:
    """Raises RequestFailure if the cluster would refuse a part of the copy."""
    _send_parts(client, copy, "?validate_only=true")


def import_copy(client: HttpClient, copy: RegistryCopy) -> int:
    """Call `check_import` first. Returns how many versions were new."""
    return _send_parts(client, copy, "")


def _send_parts(client: HttpClient, copy: RegistryCopy, query: str) -> int:
    path, headers = f"{CLUSTER}/schemas:import{query}", {"Content-Type": "application/json"}
    answers = (
        client.request("POST", path, body=msgspec.json.encode(part), headers=headers, repeatable=True)
        for part in parts_of(copy)
    )
    return sum(answer.document()["added_versions"] for answer in answers)
