"""Converts the entries of a bulk write to records in one pass, and collects the receipts' data for `records:batch`."""

import datetime as dt
from collections.abc import Sequence
from typing import Any, Final

import msgspec
from msgspec import UNSET

from api.http.protocol.fields import timestamp_ms
from api.http.writes.records_v3 import BinaryData, EncodedData, JsonData, StringData, header_fields
from wire.record_batch import Header, RecordFields

PREPARED_SIZE_MAX: Final = 4096

_NULL: Final = b"null"
# These names are copied because compiled code finds a constant of its own module without a look-up.
_UNSET: Final[object] = UNSET
_STRING: Final[object] = StringData
_JSON: Final[object] = JsonData
_ENCODED: Final[object] = EncodedData
_RECEIPTS: Final[dict[object, dict[int, bytes]]] = {StringData: {}, JsonData: {}, BinaryData: {}, EncodedData: {}}
"""A cache of the JSON that describes a key or value in a receipt, by the type of the data and by its size."""


def plain_fields(records: Sequence[Any], now_ms: int) -> list[RecordFields]:
    """Convert the `PlainRecord`s of a MessagePack body. Neighbours with equal headers share them."""
    fields: list[RecordFields] = []
    former: object = ()
    headers: Sequence[Header] = ()
    for record in records:
        if (given := record.headers) != former:
            former = given
            # The garbage collector soon ignores a tuple of such values, but would visit a list again and again.
            headers = tuple([(header.name, header.value) for header in given])
        time_ms = now_ms if (given_ms := record.timestamp) is None else given_ms
        fields.append((record.key, record.value, headers, time_ms))
    return fields


class DataColumn:
    """Converts either the keys or the values of all entries, and collects the encoded receipt of each.

    `quotes_min` counts the quote characters that these keys or values need in the request's JSON.
    """

    __slots__ = ("_kind", "_receipt", "_size", "quotes_min", "receipts")

    def __init__(self, count: int) -> None:
        self.receipts = [_NULL] * count
        self.quotes_min = 0
        self._kind: object = None
        self._size = 0
        self._receipt = _NULL

    def take(self, index: int, data: Any) -> bytes | None:
        """Return the bytes to store for the key or value of entry `index`, and note its receipt.

        `data` is a `Data`, an `EncodedData`, or None for JSON's null.
        """
        # Each name and each string needs two quotes. A null has only the name `key` or `value`. An object also has the
        # names `type` and `data` and the type's text, which makes eight, plus the quotes of its data.
        if data is None:
            self.quotes_min += 2
            return None
        kind: object = type(data)
        given = data.data
        content: bytes | None = None
        if kind is _JSON:
            raw = bytes(given)
            self.quotes_min += 8 + raw.count(b'"')
            content = None if raw == _NULL else raw
        elif given is None:
            self.quotes_min += 8
        elif kind is _STRING:
            text: str = given
            self.quotes_min += 10
            content = text.encode()
        else:
            self.quotes_min += 10
            content = given
        size = 0 if content is None else len(content)
        if size != self._size or kind is not self._kind:
            # The previous receipt is reused for the same type and size, except for encoded data, whose receipt also
            # names its schema.
            self._kind = None if kind is _ENCODED else kind
            self._size = size
            self._receipt = _RECEIPTS[kind].get(size) or _prepare_receipt(data, size)
        self.receipts[index] = self._receipt
        return content


def _prepare_receipt(data: Any, size: int) -> bytes:
    receipt = msgspec.json.encode(data.receipts[size])
    if size < PREPARED_SIZE_MAX and type(data) is not _ENCODED:
        _RECEIPTS[type(data)][size] = receipt
    return receipt


class BatchEntries:
    """The entries of one `records:batch` request, as parallel lists in the order of the request."""

    __slots__ = ("ids", "keys", "named_partitions", "quotes_min", "records", "timestamps_ms", "values")

    def __init__(self, entries: list[Any], now_ms: int) -> None:
        """Convert the `entries`, which are `EntryV3`. An entry without a timestamp gets `now_ms`.

        They are declared as `Any`, because compiled code would otherwise check their type at each access to a field.
        """
        count = len(entries)
        self.ids: list[str] = []
        self.records: list[RecordFields] = []
        self.named_partitions: list[int | None] = [None] * count
        self.timestamps_ms = [now_ms] * count
        self.keys = DataColumn(count)
        self.values = DataColumn(count)
        self.quotes_min = 2 + 4 * count
        """How many quote characters the entries need in JSON. A body with exactly this many repeats no field."""
        no_headers: Sequence[Header] = ()
        for index, entry in enumerate(entries):
            self.ids.append(entry.id)
            if (partition := entry.partition_id) is not _UNSET:
                self.quotes_min += 2
                self.named_partitions[index] = partition
            self.records.append(
                (
                    None if (key := entry.key) is _UNSET else self.keys.take(index, key),
                    None if (value := entry.value) is _UNSET else self.values.take(index, value),
                    no_headers if (headers := entry.headers) is _UNSET else self._take_headers(headers or []),
                    now_ms if (time := entry.timestamp) is _UNSET else self._take_timestamp(index, time, now_ms),
                )
            )
        self.quotes_min += self.keys.quotes_min + self.values.quotes_min

    def _take_headers(self, headers: list[Any]) -> Sequence[Header]:
        self.quotes_min += 2
        for header in headers:
            value = header.value
            if value is _UNSET:
                self.quotes_min += 4
            elif value is None:
                self.quotes_min += 6
            else:
                self.quotes_min += 8
        return header_fields(headers)

    def _take_timestamp(self, index: int, given: int | dt.datetime | None, now_ms: int) -> int:
        self.quotes_min += 4 if isinstance(given, dt.datetime) else 2
        found_ms = self.timestamps_ms[index] = timestamp_ms(given, now_ms)
        return found_ms
