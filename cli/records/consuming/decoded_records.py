"""Parses answers in `format=schema` for `kraft consume --decode`. Numbers keep all their digits."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from cli.records.outputs.record_format import ConsumedRecords, JsonBytes, parse_records
from cli.terminal.plain_text import printable

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from kraft_log.api_types import FetchedRecord

_decode: Final = msgspec.json.Decoder(float_hook=msgspec.Raw).decode
_PARTS: Final = ("key", "value")
_STORED_TYPES: Final = ("STRING", "BINARY")


class DecodedRecords:
    """Parses records that a node has decoded with their schemas.

    If the node could not decode a key or value, this prints the reason, once for each schema id.
    """

    def __init__(self, notice: Callable[[str], None]) -> None:
        self._notice = notice
        self._reported: set[tuple[str, int | None]] = set()

    @staticmethod
    def document(body: bytes) -> Any:
        return _decode(body)

    def parse(self, topic: str, partition: int, records: Sequence[FetchedRecord]) -> ConsumedRecords:
        decoded: dict[tuple[str, int], JsonBytes] = {}
        for index, record in enumerate(records):
            for part in _PARTS:
                if (data := record[part]) is None:
                    continue
                if data["type"] not in _STORED_TYPES:
                    decoded[part, index] = JsonBytes(msgspec.json.encode(data["data"]))
                    decoded[part, index].schema_id = data.get("schema_id")
                    record[part] = None
                elif "error" in data and (cause := (part, data.get("schema_id"))) not in self._reported:
                    self._reported.add(cause)
                    location = f"the {part} at offset {record['offset']} of {topic}-{partition}"
                    self._notice(printable(f"Not decoded, as later ones may be: {location}: {data['error']}."))
        parsed = parse_records(topic, partition, records)
        keys = [decoded.get(("key", index), key) for index, key in enumerate(parsed.keys)]
        values = [decoded.get(("value", index), value) for index, value in enumerate(parsed.values)]
        return ConsumedRecords(topic, partition, parsed.offsets, parsed.timestamps_ms, keys, values, parsed.headers)
