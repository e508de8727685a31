"""Parses answers in `format=schema` for `kraft consume --decode`. Numbers keep all their digits."""

from typing import Any, Final

import msgspec

from cli.records.record_format import ConsumedRecords, JsonBytes, parse_records
from cli.terminal.invocation import current
from cli.terminal.plain_text import printable

_decode: Final = msgspec.json.Decoder(float_hook=msgspec.Raw).decode
_STORED_TYPES: Final = ("STRING", "BINARY")


class DecodedRecords:
    """Says once for each schema id why records of it are not decoded."""

    def __init__(self) -> None:
        self._reported: set[tuple[str, int | None]] = set()

    @staticmethod
    def document(body: bytes) -> Any:
        return _decode(body)

    def parse(self, topic: str, partition: int, records: list[dict[str, Any]]) -> ConsumedRecords:
        decoded: dict[tuple[str, int], JsonBytes] = {}
        for index, record in enumerate(records):
            for part in ("key", "value"):
                if (data := record[part]) is None:
                    continue
                if data["type"] not in _STORED_TYPES:
                    decoded[part, index], record[part] = JsonBytes(msgspec.json.encode(data["data"])), None
                elif "error" in data and (cause := (part, data.get("schema_id"))) not in self._reported:
                    self._reported.add(cause)
                    place = f"the {part} at offset {record['offset']} of {topic}-{partition}"
                    current().notice(printable(f"Not decoded, as later ones may be: {place}: {data['error']}."))
        parsed = parse_records(topic, partition, records)
        keys = [decoded.get(("key", index), key) for index, key in enumerate(parsed.keys)]
        values = [decoded.get(("value", index), value) for index, value in enumerate(parsed.values)]
        return ConsumedRecords(topic, partition, parsed.offsets, parsed.timestamps_ms, keys, values, parsed.headers)
