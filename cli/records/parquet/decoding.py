"""Finds the schemas that keys and values name, and decodes their payloads to cells.

A key or value that can't be decoded is no error, because the export keeps its bytes. But a registry that can't be asked
is one, because the same records would otherwise look different the next time.
"""

from __future__ import annotations

import base64
from collections import Counter
from dataclasses import dataclass
from functools import cached_property
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from cli.client.http_client import HttpClient, RequestFailure
from cli.records.parquet.avro_cells import UNREAD, avro_reader, read_cells
from cli.records.parquet.columns import Column, column_of, whole
from cli.records.parquet.json_cells import JsonCells, encode_exactly, parse_exactly
from cli.records.parquet.portable import portable_arrow, portable_types
from cli.records.parquet.rounding import field_tests, rounding_test
from cli.records.schema_types import fetch_types, fetch_verdict, schema_type_of
from schemas.eight_bytes import doubt_text, is_decoded
from schemas.framing import Frame, SchemaKey, message_indexes, name_of
from schemas.model import NUMBER_MAX

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    import pyarrow as pa

    from cli.records.parquet.rounding import Test
    from kraft_log.api_types import DecodeRequest
    from schemas.eight_bytes import Verdict
    from schemas.value_types import SchemaTypes

UNKNOWN_SCHEMAS_MAX: Final = 1_000
"""After so many in a topic's keys, or in its values, no further schema is looked up for those. Otherwise each binary
key or value that begins with a zero could cost a request."""
_UNUSABLE: Final = (HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND, HTTPStatus.UNPROCESSABLE_ENTITY)


class Decoded(NamedTuple):
    """The result for several payloads. The keys of the dicts are indexes in `cells`."""

    cells: list[Any]
    rests: dict[int, bytes]
    """The JSON for `record_columns.REST`, where a cell does not hold its payload exactly."""
    errors: dict[int, str]
    """Why a payload has no cell."""
    partial: list[int]
    """The payloads whose cells lack fields, because their schema lacks them."""
    unfilled: Counter[int]
    """How many cells of a payload are null or rounded, although their values are not."""


@dataclass(eq=False)
class Decoder:
    """Decodes the payloads of one schema, or with Protobuf of one of its messages."""

    client: HttpClient
    topic: str
    schema_id: int
    column: Column
    arrow: pa.DataType
    """The type that the column needs in a table."""
    schema_type: str
    is_spread: bool
    """Whether the fields of the payload get a column each."""

    @cached_property
    def _json_cells(self) -> JsonCells:
        return JsonCells(self.column)

    @cached_property
    def _read_avro(self) -> Any:
        return avro_reader(self.column) if self.schema_type == "AVRO" else None

    def decode(self, contents: Sequence[bytes], start: int, wanted: pa.DataType) -> Decoded:
        """Decode the payloads that begin at `start` in each of `contents`, for a table with the type `wanted`."""
        cells = read_cells(self._read_avro, contents, start) if self._read_avro else [UNREAD] * len(contents)
        is_rounded = rounding_test(self.column, wanted)
        if is_rounded is not None:  # the rest needs their JSON
            cells = [UNREAD if cell is UNREAD or is_rounded(cell) else cell for cell in cells]
        tests = field_tests(self.column, wanted) if self.is_spread else {}
        decoded = Decoded(cells, {}, {}, [], Counter())
        unread = [index for index, cell in enumerate(cells) if cell is UNREAD]
        documents = self._documents([contents[at][start:] for at in unread])
        for index, (document, is_partial) in zip(unread, documents, strict=True):
            cells[index] = None
            if is_partial:
                decoded.partial.append(index)
            if isinstance(document, str):
                decoded.errors[index] = document
            else:
                self._convert(document, index, decoded, is_rounded, tests)
        return decoded

    def _documents(self, payloads: list[bytes]) -> Iterator[tuple[bytes | str, bool]]:
        """Yield the JSON of each payload or why it has none, and whether that JSON lacks fields."""
        if self.schema_type == "JSON":
            yield from ((payload, False) for payload in payloads)
            return
        texts = [base64.b64encode(payload).decode() for payload in payloads]
        api = self.client.api.using(patient=True)
        while texts:
            results = api.decode_records(self.topic, {"schema_id": self.schema_id, "payloads": texts})["results"]
            for result in results:
                document = result["error"] if "error" in result else base64.b64decode(result["data"])
                yield document, result.get("is_partial", False)
            texts = texts[len(results) :]

    def _convert(
        self, document: bytes, index: int, decoded: Decoded, is_rounded: Test | None, tests: dict[int, Test]
    ) -> None:
        """Set the cell at `index`. `is_rounded` tests a whole cell, and `tests` its fields if it is spread."""
        self._json_cells.unfilled_count = rounded_count = 0
        try:
            value = parse_exactly(document)
        except (msgspec.DecodeError, ValueError, ArithmeticError, RecursionError) as error:
            decoded.errors[index] = f"it is not JSON: {error}"
            return
        if not self.is_spread:
            decoded.cells[index], is_exact = self._json_cells.cell(value)
            rounded_count = is_rounded is not None and is_rounded(decoded.cells[index])
            if rounded_count or not is_exact:
                decoded.rests[index] = encode_exactly(value)
        elif isinstance(value, dict):
            decoded.cells[index], rest = self._json_cells.fields(value)
            rounded = [self.column.fields[at][0].name for at, test in tests.items() if test(decoded.cells[index][at])]
            rounded_count = len(rounded)
            rest |= {name: value[name] for name in rounded}
            if rest:
                decoded.rests[index] = encode_exactly(rest)
        else:
            decoded.errors[index] = "it is not an object"
        if unfilled_count := self._json_cells.unfilled_count + rounded_count:
            decoded.unfilled[index] = unfilled_count


class Decoders:
    """The decoders of one command. Each schema is looked up once."""

    def __init__(self, client: HttpClient, *, is_portable: bool = True) -> None:
        """With `is_portable`, the types are those of `portable.py`."""
        self.forbidden: set[SchemaKey] = set()
        """The schemas that have no decoder because the user may not read them."""
        self._client = client
        self.is_portable = is_portable
        self._registered: dict[tuple[str, str], list[Decoder]] = {}
        self._schemas: dict[tuple[str, SchemaKey], tuple[int, SchemaTypes] | str] = {}
        self._unknown_counts = Counter[tuple[str, str]]()
        self._verdicts: dict[tuple[str, str, int], Verdict] = {}
        self._decoders: dict[tuple[str, str, int, int], Decoder] = {}

    def find(self, topic: str, part: str, frame: Frame) -> Decoder | str:
        """Return the decoder for a key or value, or why it has none. `part` is "key" or "value"."""
        found = self._schemas.get((topic, frame.schema)) or self._look_up(topic, part, frame.schema)
        if isinstance(found, str):
            return found
        schema_id, types = found
        if frame.may_be_number and (reason := self._why_number(topic, part, schema_id)):
            return reason
        root: int | None = types.root
        if types.messages:
            indexes, _ = message_indexes(frame.payload) or ([], 0)
            root = types.messages.get(".".join(map(str, indexes)))
        if root is None:
            return f"it names no message of schema {schema_id}"
        return self._decoder(topic, part, schema_id, types, root)

    def registered(self, topic: str, part: str) -> list[Decoder]:
        """Return the decoders for the versions of the subject TOPIC-key or TOPIC-value, the oldest first."""
        if (topic, part) not in self._registered:
            schemas = (
                self._schemas.get((topic, schema_id)) or self._look_up(topic, part, schema_id)
                for schema_id in self._registered_ids(f"{topic}-{part}")
            )
            self._registered[topic, part] = [
                self._decoder(topic, part, *found, found[1].root) for found in schemas if not isinstance(found, str)
            ]
        return self._registered[topic, part]

    def _registered_ids(self, subject: str) -> list[int]:
        """Return no ids for a subject that is missing, or that the user may not read."""
        api = self._client.api.using(patient=True)
        try:
            return [
                api.get_subject_version(subject, str(version))["id"] for version in api.list_subject_versions(subject)
            ]
        except RequestFailure as failure:
            if failure.status not in _UNUSABLE:
                raise
            return []

    def _decoder(self, topic: str, part: str, schema_id: int, types: SchemaTypes, root: int) -> Decoder:
        key = topic, part, schema_id, root
        if key not in self._decoders:
            column = column_of(portable_types(types) if self.is_portable else types, root)
            is_spread = part == "value" and column.kind == "record" and not column.branches
            column = column if is_spread else whole(column)
            arrow = portable_arrow(column.arrow) if self.is_portable else column.arrow
            schema_type = schema_type_of(types)
            self._decoders[key] = Decoder(self._client, topic, schema_id, column, arrow, schema_type, is_spread)
        return self._decoders[key]

    def _look_up(self, topic: str, part: str, key: SchemaKey) -> tuple[int, SchemaTypes] | str:
        is_no_id = isinstance(key, int) and key > NUMBER_MAX
        if is_no_id or self._unknown_counts[topic, part] >= UNKNOWN_SCHEMAS_MAX:
            return f"{name_of(key)} is unknown"
        try:
            schema_id = key if isinstance(key, int) else self._id_of(topic, str(key))
            self._schemas[topic, key] = schema_id, fetch_types(self._client, topic, schema_id)
        except RequestFailure as failure:
            if failure.status not in _UNUSABLE:
                raise
            if failure.status == HTTPStatus.FORBIDDEN:
                self.forbidden.add(key)
            self._unknown_counts[topic, part] += 1
            self._schemas[topic, key] = failure.message
        return self._schemas[topic, key]

    def _why_number(self, topic: str, part: str, schema_id: int) -> str | None:
        """Return why eight bytes that begin like this id are not decoded, or None if they are (C6)."""
        key = topic, part, schema_id
        if key not in self._verdicts:
            self._verdicts[key] = fetch_verdict(self._client, *key)
        if is_decoded(self._verdicts[key], is_key=part == "key"):
            return None
        return doubt_text(schema_id, topic) if self._verdicts[key] == "doubtful" else "it is a number of 8 bytes"

    def _id_of(self, topic: str, guid: str) -> int:
        request: DecodeRequest = {"schema_guid": guid, "payloads": []}
        return self._client.api.decode_records(topic, request)["schema_id"]
