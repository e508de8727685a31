"""Registers schemas and sets compatibility levels, and checks beforehand what the registry would say."""

from http import HTTPStatus
from typing import Any, NoReturn, cast

from cli.client.http_client import HttpClient, RequestFailure
from cli.schemas.schema_files import Body
from cli.terminal.failure import Failure
from cli.terminal.plain_text import printable
from kraft_log.api_types import CheckSchemaRequest, DraftSchema, LevelUpdate, RegisteredSchema
from kraft_log.core.protocol.calls import Call, T
from kraft_log.core.requests.session import CALLS
from schemas.errors import Code
from schemas.model import LATEST, Mode


class Drafts:
    """Checks schemas as if some others, the drafts, were registered first. A reference names a draft as `LATEST`."""

    def __init__(self, client: HttpClient) -> None:
        self._client = client
        self._drafts: dict[str, Body] = {}

    def add(self, subject: str, body: Body) -> None:
        self._drafts[subject] = body

    def find_version(self, subject: str, body: Body) -> RegisteredSchema | None:
        """Return the subject's version that has this schema, or None if registering it would add a version."""
        if self._used_by(body):
            return None
        try:
            return _send(self._client, subject, CALLS.look_up_schema(subject, body))
        except RequestFailure as failure:
            if failure.error_code not in (Code.SUBJECT_NOT_FOUND, Code.SCHEMA_NOT_FOUND):
                raise
            return None

    def problems_of(self, subject: str, body: Body, level: str | None = None) -> list[str]:
        """Return why the schema is not compatible at `level`, which is by default that of the subject.

        Raise Failure if the schema is invalid, or if the subject takes no new version.
        """
        extensions = {"drafts": self._used_by(body), "compatibility": level}
        request = {**body, **{name: value for name, value in extensions.items() if value}}
        problems = _problems(self._client, subject, cast("CheckSchemaRequest", request))
        mode = self._client.api.get_subject_mode(subject, default_to_global=True)["mode"]
        if not problems and mode != Mode.READWRITE and self.find_version(subject, body) is None:
            raise Failure(
                f"{printable(subject)} is in the mode {mode}, so it takes no new version: set it to READWRITE"
            )
        return problems

    def _used_by(self, body: Body) -> list[DraftSchema]:
        """Return the drafts to which a schema refers, directly or through other drafts."""
        used: dict[str, DraftSchema] = {}
        references = list(body["references"] or ())
        for reference in references:
            subject = reference["subject"]
            if reference["version"] == LATEST and subject in self._drafts and subject not in used:
                draft = self._drafts[subject]
                used[subject] = {"subject": subject, "schema": draft["schema"], "references": draft["references"] or []}
                references += draft["references"] or ()
        return list(used.values())


def register_schema(client: HttpClient, subject: str, body: Body) -> RegisteredSchema:
    """Register a schema. Raise Failure, with each problem on a line, if it is not compatible."""
    try:
        return _send(client, subject, CALLS.register_schema(subject, body))
    except RequestFailure as failure:
        is_conflict = failure.status == HTTPStatus.CONFLICT
        if is_conflict and (problems := _problems(client, subject, cast("CheckSchemaRequest", body))):
            refuse(client, subject, problems)
        raise


def refuse(client: HttpClient, subject: str, problems: list[str], level: str | None = None) -> NoReturn:
    """Raise the Failure for a schema that is not compatible at `level`, which is by default that of the subject."""
    level = level or client.api.get_subject_config(subject, default_to_global=True)["compatibilityLevel"]
    lines = "".join(f"\n  {printable(problem)}" for problem in problems)
    raise Failure(f"the schema is not compatible with {printable(subject)}, whose level is {level}:{lines}")


def level_change(subject: str | None, level: str | None) -> Call[Any]:
    """Return the request that sets a subject's compatibility level, or the registry's. A level of None resets it."""
    if level is None:
        return CALLS.delete_global_config() if subject is None else CALLS.delete_subject_config(subject)
    update: LevelUpdate = {"compatibility": level}
    return CALLS.update_global_config(update) if subject is None else CALLS.update_subject_config(subject, update)


def set_level(client: HttpClient, subject: str | None, level: str | None) -> None:
    try:
        client.ask(level_change(subject, level), repeatable=True)
    except RequestFailure as failure:
        if level is not None or failure.error_code != Code.SUBJECT_NOT_FOUND:  # it has none of its own to reset
            raise


def _problems(client: HttpClient, subject: str, request: CheckSchemaRequest) -> list[str]:
    return _send(client, subject, CALLS.check_compatibility(subject, request, verbose=True))["messages"]


def _send(client: HttpClient, subject: str, call: Call[T]) -> T:
    try:
        return client.ask(call)
    except RequestFailure as failure:
        if failure.error_code == Code.INVALID_SCHEMA:
            raise Failure(printable(f"{subject}: {failure.message}")) from None
        raise
