"""Converts the columns of a read in `format=schema`, for `kraft consume --decode` and for searches."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final

import msgspec

from cli.records.outputs.record_format import ConsumedRecords, Contents, JsonBytes, parse_records
from cli.terminal.plain_text import printable

if TYPE_CHECKING:
    from collections.abc import Callable

    from kraft_log.core.consuming.columns import Columns

_decode: Final = msgspec.json.Decoder(float_hook=msgspec.Raw).decode


class DecodedRecords:
    """Marks the keys and values that a node has decoded with their schemas as JSON.

    If the node could not decode a key or value, this prints the reason, once for each schema id.
    """

    def __init__(self, notice: Callable[[str], None]) -> None:
        self._notice = notice
        self._reported: set[tuple[str, int | None]] = set()

    def parse(self, topic: str, partition: int, columns: Columns) -> ConsumedRecords:
        records = parse_records(topic, partition, columns)
        return replace(
            records, keys=self._marked(records, columns, "key"), values=self._marked(records, columns, "value")
        )

    def _marked(self, records: ConsumedRecords, columns: Columns, part: str) -> Contents:
        contents = list(records.keys if part == "key" else records.values)
        for index, mark in enumerate(columns.key_decodings if part == "key" else columns.value_decodings):
            if mark is None:
                continue
            decoding = columns.decodings[mark]
            if decoding.error is None:
                contents[index] = decoded = JsonBytes(_compact(contents[index] or b"", decoding.type))
                decoded.schema_id = decoding.schema_id
            elif (part, decoding.schema_id) not in self._reported:
                self._reported.add((part, decoding.schema_id))
                location = f"the {part} at offset {records.offsets[index]} of {records.topic}-{records.partition}"
                self._notice(printable(f"Not decoded, as later ones may be: {location}: {decoding.error}."))
        return contents


def _compact(document: bytes, schema_type: str | None) -> bytes:
    """Return JSON without spaces and needless escapes, as a node writes it for Avro. Numbers keep all their digits."""
    try:
        return document if schema_type == "AVRO" else msgspec.json.encode(_decode(document))
    except (msgspec.DecodeError, RecursionError):
        return document
