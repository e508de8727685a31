"""Decides which records match a search for a text, a key, a field of a JSON value or a header.

A record must meet all criteria that are given. Invariant: if `matches` is true for a record, then `may_match` is true
for the bytes of that record's batch.
"""

from __future__ import annotations

import json
import re
from collections import defaultdict
from typing import TYPE_CHECKING, Final, NamedTuple

from broker.search.conditions import Condition, parse_document
from broker.search.expressions import CriterionError, parse_expression

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from broker.fetches.time_spans import TimeRange
    from wire.records import Record

SCHEMA_ID_BYTES: Final = 5
"""The length of the prefix that registry serializers write before a key or value: a zero byte and a 4-byte id."""
LEVELS_MAX: Final = 3
"""How many times escapes are undone at most. JSON inside a string of other JSON is escaped twice, and so on."""
_SHORT_ESCAPES: Final = dict(zip(b'"\\/\b\f\n\r\t', ('"', r"\\", *"/bfnrt"), strict=True))
_decode: Final = json.JSONDecoder(strict=False).decode


class Spellings:
    """Makes the spellings of stored bytes in which a search looks for its texts: as stored, and with JSON escapes
    undone.

    The bytes may be one value or many whole batches. Invariants: if a spelling of a JSON value contains a text, then a
    spelling of the value's batch contains the text too. The work is linear in the number of bytes, whatever the texts
    are.
    """

    def __init__(self, texts: Iterable[bytes], *, ignores_case: bool) -> None:
        """Prepare for a search for all of `texts`.

        Short escapes that can't be a part of these texts are not undone, and letters beyond ASCII are folded only if
        the texts have such letters. That saves work.
        """
        wanted = b" ".join(texts)
        escapes = "|".join(["u[0-9a-fA-F]{4}", *(short for octet, short in _SHORT_ESCAPES.items() if octet in wanted)])
        self._escape = re.compile(rf"\\(?:{escapes})".encode())
        self._other_backslash = re.compile(rf"\\(?!{escapes})")
        self._ignores_case = ignores_case
        self._folds_unicode = _has_case_beyond_ascii(wanted)

    def of(self, data: bytes) -> list[bytes]:
        """Return the bytes as they are, and again after each level of JSON escapes is undone. All are case-folded.

        As in `fold`, the case is folded only if the search ignores case.
        """
        found = [self.fold(data)]
        while len(found) <= LEVELS_MAX and b"\\" in data and self._escape.search(data):
            data = self._unescape(data)
            found.append(self.fold(data))
        return found

    def fold(self, data: bytes) -> bytes:
        """Return the bytes with their case folded if the search ignores case, and otherwise unchanged."""
        if not self._ignores_case:
            return data
        return data.decode(errors="replace").casefold().encode() if self._folds_unicode else data.lower()

    def _unescape(self, data: bytes) -> bytes:
        """Undo one level of JSON escapes, by decoding all the bytes as the content of one JSON string.

        Plain quotes are kept. A backslash that begins no escape of interest is replaced by a zero byte.
        """
        text = data.decode(errors="replace").replace("\\\\", "\\u005c").replace('\\"', '"')
        text = self._other_backslash.sub("\0", text).replace('"', '\\"')
        unescaped: str = _decode(f'"{text}"')
        return unescaped.encode(errors="replace")


def _has_case_beyond_ascii(text: bytes) -> bool:
    try:
        return any(letter.lower() != letter.upper() for letter in text.decode() if not letter.isascii())
    except UnicodeDecodeError:
        return False


class Criteria(NamedTuple):
    """What a search looks for. `SearchQuery` of the HTTP API explains the fields."""

    contains: bytes | None = None
    key: bytes | None = None
    json: str | None = None
    header: str | None = None
    ignore_case: bool = False


class RecordFilter:
    """The criteria of one search. `may_match` rules out batches quickly, and `matches` tests a single record."""

    def __init__(
        self,
        criteria: Criteria,
        decode: Callable[[Record], Record] | None = None,
        *,
        is_stored: bool = True,
        times: TimeRange | None = None,
    ) -> None:
        """Parse the search's criteria. Raises CriterionError if they are not understood.

        `decode` converts a record to the form in which the client sees it, and a record matches in either form. Pass
        `is_stored=False` if `matches` gets records that a schema has decoded already. In both cases `may_match` can
        rule out nothing, because the stored bytes are not all that is searched.
        """
        self._decode = decode
        self._times = times
        self._is_stored = is_stored and decode is None
        if criteria.contains == b"":
            raise CriterionError("contains", "is empty: give a text, or leave it out")
        self._fields: list[Condition] = []
        self._headers: list[Condition] = []
        if criteria.json is not None:
            readings = parse_expression(criteria.json, parameter="json", example="customer.name:Ann or total>200")
            self._fields = [Condition(reading, ignores_case=criteria.ignore_case) for reading in readings]
        if criteria.header is not None:
            readings = parse_expression(criteria.header, parameter="header", example="trace:abc123", may_be_name=True)
            self._headers = [Condition(reading, ignores_case=criteria.ignore_case) for reading in readings]
        texts = {
            condition: [text.encode(errors="replace") for text in condition.texts]
            for condition in self._fields + self._headers
        }
        self._spellings = Spellings(
            [criteria.contains or b"", criteria.key or b"", *(text for some in texts.values() for text in some)],
            ignores_case=criteria.ignore_case,
        )
        fold = self._spellings.fold
        self._texts = {condition: list(map(fold, some)) for condition, some in texts.items()}
        self._contains = None if criteria.contains is None else fold(criteria.contains)
        self._key = None if criteria.key is None else fold(criteria.key)

    def may_match(self, stored: bytes | memoryview) -> bool:
        """Return False if it is certain that no record in these uncompressed bytes matches, without parsing them."""
        if not self._is_stored:
            return True
        spellings = self._spellings.of(bytes(stored))
        return all(text is None or _has(spellings, text) for text in (self._contains, self._key)) and all(
            any(self._may_be_met(condition, spellings) for condition in conditions)
            for conditions in (self._fields, self._headers)
            if conditions
        )

    def matches(self, record: Record) -> bool:
        if self._times is not None and not self._times.since_ms <= record.timestamp_ms < self._times.until_ms:
            return False
        return self._matches(record) or (self._decode is not None and self._matches(self._decode(record)))

    def _matches(self, record: Record) -> bool:
        return (
            (self._key is None or self._has_key(record.key, self._key))
            and (self._contains is None or self._has_text(record, self._contains))
            and (not self._headers or self._has_header(record))
            and (not self._fields or self._has_field(record.value))
        )

    def _may_be_met(self, condition: Condition, spellings: list[bytes]) -> bool:
        """Return False if the bytes lack a text or the digits that every match of the condition must contain."""
        if not all(_has(spellings, text) for text in self._texts[condition]):
            return False
        digits = condition.digits.encode()
        return any(digits in spelling or digits in spelling.replace(b".", b"") for spelling in spellings)

    def _has_key(self, key: bytes | None, wanted: bytes) -> bool:
        if key is None:
            return False
        spellings = self._spellings.of(_without_schema_id(key))
        return self._spellings.fold(key) == wanted or wanted in spellings or b'"%b"' % wanted in spellings

    def _has_text(self, record: Record, text: bytes) -> bool:
        parts = [record.value, record.key]
        for name, value in record.headers:
            parts += name.encode(errors="replace"), value
        return any(part and _has(self._spellings.of(part), text) for part in parts)

    def _has_header(self, record: Record) -> bool:
        headers: dict[str, list[str | None]] = defaultdict(list)
        for name, value in record.headers:
            headers[name].append(None if value is None else value.decode(errors="replace"))
        return any(condition.is_met_by(headers) for condition in self._headers)

    def _has_field(self, value: bytes | None) -> bool:
        if value is None:
            return False
        spellings = self._spellings.of(value)
        conditions = [condition for condition in self._fields if self._may_be_met(condition, spellings)]
        if not conditions:
            return False
        document = parse_document(_without_schema_id(value).decode(errors="replace").removeprefix("\ufeff"))
        return any(condition.is_met_by(document) for condition in conditions)


def _has(spellings: list[bytes], text: bytes) -> bool:
    return any(text in spelling for spelling in spellings)


def _without_schema_id(data: bytes) -> bytes:
    return data[SCHEMA_ID_BYTES:] if len(data) > SCHEMA_ID_BYTES and data[0] == 0 else data
