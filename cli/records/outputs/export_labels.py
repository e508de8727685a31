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
from cli.records.schema_types import fetch_types
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import current
from cli.terminal.plain_text import printable
from cli.terminal.rendering import json_text

MISSES_MAX: Final = 200
"""After this many unknown ids, the keys or the values of a topic count as binary data that only looks like ids."""


class ExportLabels:
    """Labels the records of an export. It asks the cluster once for each schema."""

    def __init__(self, client: HttpClient, notice: Callable[[str], None]) -> None:
        self._client = client
        self._notice = notice
        self._texts: dict[tuple[str, str, int], str] = {}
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
        if isinstance(content, JsonBytes) or (schema_id := schema_id_of(content, headers, part)) is None:
            return ""
        if (text := self._texts.get((topic, part, schema_id))) is not None:
            return text
        if self._misses[topic, part] >= MISSES_MAX:
            return ""
        if (label := self._look_up(topic, part, schema_id)) is None or label.fingerprint is None:
            self._misses[topic, part] += 1
            if self._misses[topic, part] == MISSES_MAX:
                self._notice(
                    f"The {part}s of {topic} begin like {MISSES_MAX} unknown schema ids: no more are looked up."
                )
        text = "" if label is None else f', "{part}_schema": {json_text(msgspec.to_builtins(label))}'
        return self._texts.setdefault((topic, part, schema_id), text)

    def _look_up(self, topic: str, part: str, schema_id: int) -> SchemaLabel | None:
        """Return the label, or None if the bytes only look like the id of a schema."""
        if self._is_unavailable:
            return SchemaLabel(schema_id)
        try:
            label = label_of(schema_id, fetch_types(self._client, topic, schema_id))
            return None if part == "key" and self._is_only_for_values(schema_id) else label
        except Failure as failure:
            if isinstance(failure, RequestFailure) and failure.status == HTTPStatus.NOT_FOUND:
                return None
            # The records are still printed, because reading them must not depend on the registry.
            self._is_unavailable = failure.exit_code == ExitCode.UNAVAILABLE
            self._notice(printable(f"An import of these records can't check schema {schema_id}: {failure.message}"))
            return SchemaLabel(schema_id)

    def _is_only_for_values(self, schema_id: int) -> bool:
        """Return whether no subject has the schema for keys. A key that is a number in binary begins like an id."""
        try:
            subjects = self._client.api.list_schema_subjects(schema_id)
        except RequestFailure:  # as with an external registry
            return False
        return bool(subjects) and all(subject.endswith("-value") for subject in subjects)
