"""Checks the schemas that the records of `kraft produce --input ndjson` name, and translates their ids (C5)."""

from collections.abc import Sequence
from http import HTTPStatus
from typing import Any, Final

import msgspec

from cli.client.http_client import HttpClient, RequestFailure
from cli.records.inputs.line_runs import Line
from cli.records.inputs.needed_options import CORRECTED
from cli.records.schema_labels import PARTS, SchemaLabel, label_of, schema_id_of
from cli.records.schema_types import fetch_types
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.plain_text import printable
from schemas.framing import with_schema_id

_KEEP: Final = "--schema-ids keep writes the id all the same"
_USUAL_IDS_END: Final = 1 << 24
"""Registries count from 1, so a larger id is random data, such as a UUID, unless this registry has it."""
_UNUSUAL_LOOK_UPS_MAX: Final = 200


class ImportLabels:
    """Checks the labels of imported records against this cluster's registry. With `translates` it changes ids."""

    def __init__(self, client: HttpClient, topic: str, *, parts: Sequence[str], translates: bool) -> None:
        """`parts` says which of "key" and "value" are written as they are, and not encoded anew."""
        self.translates = translates
        self._parts = parts
        self._client = client
        self._topic = topic
        self._ids: dict[tuple[str, int, SchemaLabel], int] = {}
        self._unused_ids: set[int] = set()

    def apply(self, line: Line, document: dict[str, Any], *, is_export: bool) -> Line:
        """Return the record with ids that mean here what its document says. Raise Failure or ValueError otherwise.

        A document that is no export was written for this cluster, and needs no labels.
        """
        for part in self._parts:
            content = getattr(line, part)
            if (given := document.get(f"{part}_schema")) is None:
                if is_export and not any(f"{either}_schema" in document for either in PARTS):
                    self._check_unlabelled(line.number, part, schema_id_of(content, line.headers, part))
                continue
            try:
                label = msgspec.convert(given, SchemaLabel)
            except msgspec.ValidationError as error:
                raise ValueError(f"{part}_schema is not as kraft consume prints it: {error}") from None
            if (schema_id := schema_id_of(content, line.headers, part)) is None:
                continue
            if (key := (part, schema_id, label)) not in self._ids:
                self._ids[key] = self._id_here(line.number, part, schema_id, label)
            if self._ids[key] != schema_id:
                content, headers = with_schema_id(content, line.headers, self._ids[key], is_key=part == "key")
                changed: dict[str, Any] = {part: content, "headers": headers}
                line = line._replace(**changed)
        return line

    def _check_unlabelled(self, number: int, part: str, schema_id: int | None) -> None:
        """Refuse an id that no label explains. Even one that is unknown here could get a foreign schema later."""
        if schema_id is None or (schema_id >= _USUAL_IDS_END and self._is_unused(schema_id)):
            return
        raise Failure(
            f"line {number}: the {part} seems to have the schema id {schema_id}, but the line does not say what that "
            "id meant, so it could be read with another schema here. Export the records with kraft consume --format "
            "ndjson. If they are from this cluster, or have no schema, add --schema-ids keep",
            ExitCode.CONFLICT,
            needed_options=self._keep_or(),
        )

    def _keep_or(self, *choices: str) -> Sequence[str]:
        """Return the choices for a refused id. To keep all ids is none once a line has got another id."""
        has_translated = any(schema_id != new_id for (_, schema_id, _), new_id in self._ids.items())
        return choices if has_translated else (*choices, "--schema-ids keep")

    def _is_unused(self, schema_id: int) -> bool:
        if schema_id not in self._unused_ids and len(self._unused_ids) < _UNUSUAL_LOOK_UPS_MAX:
            if self._label_here(schema_id) is not None:
                return False
            self._unused_ids.add(schema_id)
        return True

    def _id_here(self, number: int, part: str, schema_id: int, label: SchemaLabel) -> int:
        written = f"line {number}: the {part} was written with schema {schema_id}{_named(label)}"
        if label.fingerprint is None:
            problem = f"{written}, which the export could not look up: export it again, or {_KEEP}"
            raise Failure(problem, needed_options=self._keep_or())
        subject = f"{self._topic}-{part}"
        try:
            here = self._label_here(schema_id)
            if here is not None and here.fingerprint == label.fingerprint:
                return schema_id
            other_id = self._find_in(subject, label.fingerprint)
        except Failure as failure:
            problem = f"{written}, which can't be checked here: {failure.message}. {_KEEP}"
            raise Failure(printable(problem), failure.exit_code, needed_options=self._keep_or(CORRECTED)) from failure
        if label.may_be_number:
            raise Failure(
                f"line {number}: the {part} is either a number in binary, or data of the source's schema {schema_id}"
                f"{_named(label)}. For numbers, add --schema-ids keep. Otherwise register that schema for the "
                "source's topic, and export it again",
                ExitCode.CONFLICT,
                needed_options=self._keep_or(),
            )
        if other_id is not None and self.translates:
            return other_id
        if here is None:
            problem = "this cluster lacks that id"
        elif here.fingerprint is None:
            problem = "you may not read the schema that has that id here"
        else:
            problem = f"that id is another schema here{_named(here)}"
        if other_id is None:
            fix = f"Register the source's schema for {subject}, and add --schema-ids translate"
        else:
            fix = f"{subject} has the same schema with the id {other_id}: add --schema-ids translate"
        needed = self._keep_or(CORRECTED if self.translates else "--schema-ids translate")
        raise Failure(printable(f"{written}, but {problem}. {fix}. {_KEEP}"), ExitCode.CONFLICT, needed_options=needed)

    def _label_here(self, schema_id: int) -> SchemaLabel | None:
        """Return the label of this cluster's schema, or None. It has no fingerprint if the user may not read it."""
        try:
            return label_of(schema_id, fetch_types(self._client, self._topic, schema_id))
        except RequestFailure as failure:
            if failure.status not in (HTTPStatus.NOT_FOUND, HTTPStatus.FORBIDDEN):
                raise
            return None if failure.status == HTTPStatus.NOT_FOUND else SchemaLabel(schema_id)

    def _find_in(self, subject: str, fingerprint: str) -> int | None:
        """Return the id of the subject's newest version with this fingerprint, or None."""
        try:
            versions = self._client.api.list_subject_versions(subject)
        except RequestFailure as failure:
            if failure.status != HTTPStatus.NOT_FOUND:
                raise
            return None
        for version in reversed(versions):
            here = self._label_here(self._client.api.get_subject_version(subject, str(version))["id"])
            if here is not None and here.fingerprint == fingerprint:
                return here.id
        return None


def _named(label: SchemaLabel) -> str:
    return printable(f" ({label.name[:100]})") if label.name else ""
