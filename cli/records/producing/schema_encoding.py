"""Has a node encode the JSON that `kraft produce --schema` reads.

The node's first answer names a schema id, and all later requests use that id, so the schema can't change midway.
"""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING, Any

from cli.records.inputs.line_runs import InputRun, RunSplitter
from cli.records.schema_types import fetch_types, schema_type_of
from cli.terminal.failure import Failure
from cli.terminal.plain_text import printable
from kraft_log.core.producing.pending_writes import encoding_call, read_encoded
from kraft_log.core.producing.write_plan import RUN_BYTES
from kraft_log.errors import Refused
from schemas.framing import KEY_HEADER, VALUE_HEADER

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cli.client.http_client import HttpClient
    from kraft_log.core.producing.pending_writes import Encoded
    from schemas.value_types import SchemaTypes


class SchemaEncoder:
    """Encodes either the keys or the values of records with a schema. `part` is "key" or "value"."""

    def __init__(self, client: HttpClient, topic: str, *, part: str, subject: str, noun: str) -> None:
        """Look up the latest schema of `subject`. An empty `subject` means `TOPIC-key` or `TOPIC-value`."""
        self._client = client
        self._topic = topic
        self._part = part
        self._noun = noun
        # This fixes the schema id, and reports a missing subject before the operator types the first line.
        self.schema_id = self._encode([], subject=subject or f"{topic}-{part}").schema_id

    def types(self) -> SchemaTypes:
        return fetch_types(self._client, self._topic, self.schema_id)

    def restores(self, former_id: object) -> bool:
        """Return whether what was decoded with the schema `former_id` gets the bytes back that it had."""
        return former_id == self.schema_id and not self._is_json

    @cached_property
    def _is_json(self) -> bool:
        """Whether this is a JSON Schema, whose producers spell the same value in different ways."""
        return schema_type_of(self.types()) == "JSON"

    def encode_each(self, documents: list[bytes]) -> Iterator[bytes | str]:
        """Yield each document's encoded bytes, or a text that says why it does not fit."""
        if len(documents) > 1 and sum(map(len, documents)) > 2 * RUN_BYTES:
            yield from self.encode_each(documents[: len(documents) // 2])
            yield from self.encode_each(documents[len(documents) // 2 :])
            return
        for result in self._encode(documents, schema_id=self.schema_id).results:
            if result.data is None:
                yield f"the {self._part} does not fit schema {self.schema_id}: {result.error}"
            else:
                yield result.data

    def encode_all(self, runs: Iterator[InputRun]) -> Iterator[InputRun]:
        """Yield the runs with their keys or values encoded.

        If a record does not fit the schema, yield the records before it and then raise Failure.
        """
        for run in runs:
            lines = list(run)
            failure = None
            contents = [getattr(line, self._part) for line in lines]
            results = self.encode_each([content for content in contents if content is not None])
            for index, line in enumerate(lines):
                if contents[index] is None:
                    continue
                if isinstance(result := next(results), str):
                    lines = lines[:index]
                    failure = Failure(printable(f"{self._noun} {line.number}: {result}"))
                    break
                encoded: dict[str, Any] = {self._part: result}
                if line.headers:  # a decoded record still names its former schema there, which readers would prefer
                    former = KEY_HEADER if self._part == "key" else VALUE_HEADER
                    encoded["headers"] = tuple(header for header in line.headers if header[0] != former)
                lines[index] = line._replace(**encoded)
            splitter = RunSplitter()
            yield from splitter.add(InputRun.of(lines))
            if not splitter.is_empty:
                yield splitter.take()
            if failure is not None:
                raise failure

    def _encode(self, documents: list[bytes], **choice: object) -> Encoded:
        answer = self._client.request(encoding_call(self._topic, documents, **choice))
        try:
            return read_encoded(answer.body, len(documents))
        except Refused as error:
            raise Failure(f"{self._client.server}: {error}") from error
