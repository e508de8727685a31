"""Names the schemas of the records that `kraft consume` prints as JSON, so that an import can check them (C5)."""

from collections import Counter
from collections.abc import Callable, Sequence
from http import HTTPStatus
from typing import Final

import click
import msgspec

from cli.client.http_client import HttpClient, RequestFailure
from cli.records.outputs.record_format import ConsumedRecords, Headers, JsonBytes
from cli.records.schema_labels import PARTS, SchemaLabel, label_of, schema_id_of
from cli.records.schema_types import fetch_types, fetch_verdict
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import current
from cli.terminal.plain_text import printable
from cli.terminal.rendering import json_text
from schemas.eight_bytes import Verdict
from schemas.framing import frame_of

MISSES_MAX: Final = 200
"""After this many unknown ids, the keys or the values of a topic count as binary data that only looks like ids."""


class ExportLabels:
    """Labels the records of an export. It asks the cluster once for each schema."""

    def __init__(self, client: HttpClient, notice: Callable[[str], None]) -> None:
        self._client = client
        self._notice = notice
        self._texts: dict[tuple[str, str, int], tuple[str, str]] = {}
        """For a topic, a part and an id: the usual text, and the text for bytes that are as long as a number."""
        self._misses = Counter[tuple[str, str]]()
        self._is_unavailable = False

    @classmethod
    def of_command(cls) -> "ExportLabels":
        """Return the labels of the running command, which all files of an export share."""
        shared = click.get_current_context().meta
        if __name__ not in shared:
            shared[__name__] = cls(HttpClient.of(current()), current().notice)
        labels: ExportLabels = shared[__name__]
        return labels

    def texts(self, records: ConsumedRecords) -> Sequence[str]:
        """Return for each record the fields that name its schemas, as JSON with a comma before each."""
        keys, values = (
            [self._text(records.topic, part, *record) for record in zip(contents, records.headers, strict=True)]
            for part, contents in zip(PARTS, (records.keys, records.values), strict=True)
        )
        return list(map(str.__add__, keys, values))

    def _text(self, topic: str, part: str, content: bytes | None, headers: Headers) -> str:
        if isinstance(content, JsonBytes) and content.schema_id is not None:
            # The import needs a decoded key's id to know whether the key gets its bytes back (X2).
            return f', "key_schema_id": {content.schema_id}' if part == "key" else ""
        if content is None or (schema_id := schema_id_of(content, headers, part)) is None:
            return ""
        if (topic, part, schema_id) not in self._texts:
            if self._misses[topic, part] >= MISSES_MAX:
                return _field(part, None)
            self._texts[topic, part, schema_id] = self._new_texts(topic, part, schema_id)
        usual, for_number = self._texts[topic, part, schema_id]
        if for_number == usual:
            return usual
        frame = frame_of(content, headers, is_key=part == "key")
        return for_number if frame and frame.may_be_number else usual

    def _new_texts(self, topic: str, part: str, schema_id: int) -> tuple[str, str]:
        label = self._look_up(topic, schema_id)
        if label is None or label.fingerprint is None:
            self._misses[topic, part] += 1
            if self._misses[topic, part] == MISSES_MAX:
                self._notice(f"The {part}s of {topic} begin like {MISSES_MAX} unknown ids: no more are looked up.")
        if label is None:
            return _field(part, None), _field(part, None)
        usual = _field(part, label)
        if label.fingerprint is None:
            return usual, usual
        verdict = self._verdict(topic, part, schema_id)
        if verdict == "schema":
            return usual, usual
        if verdict == "number":
            return usual, _field(part, None)
        return usual, _field(part, msgspec.structs.replace(label, may_be_number=True))

    def _look_up(self, topic: str, schema_id: int) -> SchemaLabel | None:
        """Return the label, or None if the registry has no such schema."""
        if self._is_unavailable:
            return SchemaLabel(schema_id)
        try:
            return label_of(schema_id, fetch_types(self._client, topic, schema_id))
        except Failure as failure:
            if _is_not_found(failure) and self._is_unknown(topic, schema_id):
                return None
            # The records are still printed, because reading them must not depend on the registry.
            self._is_unavailable = failure.exit_code == ExitCode.UNAVAILABLE
            self._notice(printable(f"An import of these records can't check schema {schema_id}: {failure.message}"))
            return SchemaLabel(schema_id)

    def _is_unknown(self, topic: str, schema_id: int) -> bool:
        """Return whether the registry lacks this id. A 404 for its types may also mean that the route is missing."""
        try:
            self._client.api.get_record_schema(topic, schema_id)
        except Failure as failure:
            return _is_not_found(failure)
        return False

    def _verdict(self, topic: str, part: str, schema_id: int) -> Verdict:
        try:
            return fetch_verdict(self._client, topic, part, schema_id)
        except Failure:
            return "doubtful"


def _field(part: str, label: SchemaLabel | None) -> str:
    """Return the field for a label. It is null for bytes that only resemble an id, so that the import takes them."""
    return f', "{part}_schema": {json_text(msgspec.to_builtins(label))}'


def _is_not_found(failure: Failure) -> bool:
    return isinstance(failure, RequestFailure) and failure.status == HTTPStatus.NOT_FOUND
