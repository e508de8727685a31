"""The columns for the keys of a table's records, or those for their values.

Invariant: every key and value is in its row, exactly. It is typed, or text, or else it keeps its bytes. A Protobuf
payload with fields that its own schema lacks is typed, and keeps its bytes too.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import chain
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final

import pyarrow as pa

from cli.records.parquet import record_columns
from cli.records.parquet.columns import TypeConflictError, array_of, common_type
from cli.records.parquet.decoding import Decoder
from schemas.framing import KEY_HEADER, PREFIX_BYTES, VALUE_HEADER, frame_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cli.records.outputs.record_format import Contents, Headers
    from cli.records.parquet.decoding import Decoders

_WITHOUT_SCHEMA: Final = "it names no schema"
_PARTIAL: Final = "it has fields that its schema lacks, and only the others are in their columns"
_prefix_of: Final = itemgetter(slice(PREFIX_BYTES))
_first_byte_of: Final = itemgetter(0)


@dataclass(slots=True)
class _Group:
    """Keys or values that have the same decoder."""

    indexes: Sequence[int]
    contents: Sequence[bytes]
    start: int = 0
    """Where the payload begins in each of `contents`."""


@dataclass(slots=True)
class Converted:
    """The columns of some keys or values."""

    arrays: dict[str, pa.Array] = field(default_factory=dict)
    errors: dict[int, str] = field(default_factory=dict)
    """The reason for each key or value that is not decoded, by its index."""


class ContentColumns:
    """Learns the types of all keys or all values of a table, and then converts them. `part` is "key" or "value"."""

    def __init__(self, decoders: Decoders, part: str) -> None:
        self._decoders = decoders
        self._part = part
        self._header = KEY_HEADER if part == "key" else VALUE_HEADER
        self._known: set[Decoder] = set()
        self._is_spread = False
        self.type: pa.DataType = pa.null()
        """The type that all schemas so far have in common."""

    def new_decoders(self, topic: str, contents: Contents, headers: Sequence[Headers]) -> dict[int, Decoder]:
        """Return the decoder of each key or value whose schema the table does not have yet, by its index."""
        groups = self._groups([topic] * len(contents), contents, headers)
        return {
            index: decoder
            for decoder, group in groups.items()
            if isinstance(decoder, Decoder) and decoder not in self._known
            for index in group.indexes
        }

    def type_with(self, decoder: Decoder) -> pa.DataType:
        """Return the common type with one more schema. Raise TypeConflictError if there is none."""
        if self._known and decoder.is_spread != self._is_spread:
            raise TypeConflictError("some values are records, and others are not")
        return common_type(self.type, decoder.column.arrow, self._part)

    def include(self, decoder: Decoder) -> None:
        self.type = self.type_with(decoder)
        self._is_spread = decoder.is_spread
        self._known.add(decoder)

    def convert(self, topics: Sequence[str], contents: Contents, headers: Sequence[Headers]) -> Converted:
        """Convert keys or values whose decoders are all included."""
        count = len(contents)
        converted = Converted()
        raws: list[bytes | None] = [None] * count
        rests: list[bytes | None] = [None] * count
        schema_ids: list[tuple[Sequence[int], pa.Array]] = []
        type_names: list[tuple[Sequence[int], pa.Array]] = []
        typed: list[tuple[Sequence[int], pa.Array]] = []
        for decoder, group in self._groups(topics, contents, headers).items():
            indexes = group.indexes
            if isinstance(decoder, Decoder):
                decoded = decoder.decode(group.contents, group.start)
                typed.append((indexes, array_of(decoded.cells, decoder.column, self.type)))
                schema_ids.append((indexes, pa.repeat(pa.scalar(decoder.schema_id, pa.int32()), len(indexes))))
                type_names.append((indexes, pa.repeat(pa.scalar(decoder.column.type.name, pa.string()), len(indexes))))
                errors = dict.fromkeys(decoded.partial, _PARTIAL) | decoded.errors
                converted.errors |= {indexes[at]: reason for at, reason in errors.items()}
                for at, rest in decoded.rests.items():
                    rests[indexes[at]] = rest
                kept: Sequence[int] = [indexes[at] for at in errors]
            elif decoder == _WITHOUT_SCHEMA and not self._known:
                texts, others = _texts(group.contents)
                typed.append((indexes, texts))
                kept = [indexes[at] for at in others]
            else:
                converted.errors |= dict.fromkeys(indexes, decoder)
                kept = indexes
            for index in kept:
                raws[index] = contents[index]
        array = _in_order(typed, count, self.type if self._known else pa.string())
        if self._is_spread:
            names = (record_columns.column_name(own.name) for own in self.type)
            converted.arrays |= dict(zip(names, array.flatten(), strict=True))
        else:
            converted.arrays[record_columns.CONTENT[self._part]] = array
        converted.arrays[record_columns.RAW[self._part]] = pa.array(raws, pa.binary())
        if self._known:
            converted.arrays[record_columns.REST[self._part]] = pa.array(rests, pa.string()).cast(pa.json_())
            converted.arrays[record_columns.SCHEMA_ID[self._part]] = _in_order(schema_ids, count, pa.int32())
            converted.arrays[record_columns.TYPE_NAME[self._part]] = _in_order(type_names, count, pa.string())
        return converted

    def _groups(
        self, topics: Sequence[str], contents: Contents, headers: Sequence[Headers]
    ) -> dict[Decoder | str, _Group]:
        """Group the keys or values that are not null by their decoder, or by the reason why they have none."""
        indexes: Sequence[int] = range(len(contents))
        present: Any = contents
        if None in contents:
            indexes = [index for index, content in enumerate(contents) if content is not None]
            present = [content for content in contents if content is not None]
        if not present:
            return {}
        # The usual cases need no step for each record: none has a schema, or all have the same one.
        if len(set(topics)) == 1 and self._header not in map(itemgetter(0), chain.from_iterable(headers)):
            if 0 not in map(_first_byte_of, filter(None, present)):
                return {_WITHOUT_SCHEMA: _Group(indexes, present)}
            if len(set(map(_prefix_of, present))) == 1:
                decoder, _ = self._find(topics[0], present[0], ())
                if isinstance(decoder, Decoder) and decoder.schema_type != "PROTOBUF":
                    return {decoder: _Group(indexes, present, PREFIX_BYTES)}
        members: dict[Decoder | str, dict[int, bytes]] = {}
        for index, content in zip(indexes, present, strict=True):
            decoder, payload = self._find(topics[index], content, headers[index])
            members.setdefault(decoder, {})[index] = payload
        return {decoder: _Group(list(some), list(some.values())) for decoder, some in members.items()}

    def _find(self, topic: str, content: bytes, headers: Headers) -> tuple[Decoder | str, bytes]:
        frame = frame_of(content, headers, is_key=self._part == "key")
        if frame is None:
            return _WITHOUT_SCHEMA, content
        return self._decoders.find(topic, self._part, frame), frame.payload


def _texts(contents: Sequence[bytes]) -> tuple[pa.Array, list[int]]:
    """Return the contents as text, and the indexes of those that are not UTF-8, which are null in the array."""
    try:
        return pa.array(contents, pa.binary()).cast(pa.string()), []
    except pa.ArrowInvalid:
        texts = list(map(_text, contents))
        return pa.array(texts, pa.string()), [index for index, text in enumerate(texts) if text is None]


def _text(content: bytes) -> str | None:
    try:
        return content.decode()
    except UnicodeDecodeError:
        return None


def _in_order(parts: list[tuple[Sequence[int], pa.Array]], count: int, arrow: pa.DataType) -> pa.Array:
    """Return an array of `count` items, in which each item of a part is at its index, and all others are null."""
    if not parts:
        return pa.nulls(count, arrow)
    if len(parts[0][0]) == count:
        return parts[0][1]
    sources: list[int | None] = [None] * count
    for source, index in enumerate(chain.from_iterable(indexes for indexes, _ in parts)):
        sources[index] = source
    return pa.concat_arrays([array for _, array in parts]).take(pa.array(sources, pa.int32()))
