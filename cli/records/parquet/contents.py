"""The columns for the keys of a table's records, or those for their values.

Invariant: every key and value is in its row, exactly. It is typed, or text, or else it keeps its bytes. A Protobuf
payload with fields that its own schema lacks is typed, and keeps its bytes too. So does a text among typed ones.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field
from itertools import chain
from operator import attrgetter, itemgetter
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import pyarrow as pa

from cli.records.parquet import record_columns
from cli.records.parquet.arrow_types import TypeConflictError, absent_fields, common_type
from cli.records.parquet.columns import array_of
from cli.records.parquet.decoding import Decoder
from schemas.framing import KEY_HEADER, NUMBER_BYTES, PREFIX_BYTES, VALUE_HEADER, frame_of

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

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
    unfilled: dict[int, int] = field(default_factory=dict)
    """How many cells of a key or value are null or rounded, by its index."""


class _Shape(NamedTuple):
    """What some schemas have in common."""

    type: pa.DataType
    is_spread: bool

    def merged(self, other: _Shape | None, part: str) -> _Shape:
        """Return the shape of both, with the fields of `other` first. Raise TypeConflictError if there is none."""
        if other is None:
            return self
        if other.is_spread != self.is_spread:
            raise TypeConflictError("some values are records, and others are not")
        return _Shape(common_type(other.type, self.type, part), self.is_spread)


class ContentColumns:
    """Learns the types of all keys or all values of a table, and then converts them. `part` is "key" or "value"."""

    def __init__(self, decoders: Decoders, part: str, earlier: pa.DataType) -> None:
        """`earlier` is the type of the rows of earlier files, whose columns the table has too, or null."""
        self._decoders = decoders
        self._part = part
        self._header = KEY_HEADER if part == "key" else VALUE_HEADER
        self._known: set[Decoder] = set()
        columns = {own.name: own.type for own in earlier} if earlier.num_fields else {}
        content = columns.get(record_columns.CONTENT[part], pa.null())
        fields = [
            (record_columns.field_name(name), own) for name, own in columns.items() if name not in record_columns.NAMES
        ]
        self._earlier: _Shape | None = None
        if part == "value" and fields:
            self._earlier = _Shape(pa.struct(fields), is_spread=True)
        elif record_columns.SCHEMA_ID[part] in columns and content != pa.null():
            self._earlier = _Shape(content, is_spread=False)
        self._shape = self._earlier
        """None while the table has no schema."""
        self._has_text = content == pa.string()
        self._has_text_beside_fields = decoders.is_portable or record_columns.CONTENT[part] in columns

    def new_decoders(self, topic: str, contents: Contents, headers: Sequence[Headers]) -> dict[int, Decoder]:
        """Return the decoder of each key or value whose schema the table does not have yet, by its index."""
        groups = self._groups([topic] * len(contents), contents, headers)
        self._has_text |= None in groups
        return {
            index: decoder
            for decoder, group in groups.items()
            if isinstance(decoder, Decoder) and decoder not in self._known
            for index in group.indexes
        }

    def shape_with(self, decoder: Decoder) -> _Shape:
        """Return the shape with one more schema. Raise TypeConflictError if there is none."""
        return _Shape(decoder.arrow, decoder.is_spread).merged(self._shape, self._part)

    def include(self, decoder: Decoder) -> None:
        self._shape = self.shape_with(decoder)
        self._known.add(decoder)

    def include_registered(self, topics: Sequence[str]) -> None:
        """Add the topics' registered schemas, so that the columns do not depend on which records the table has got.

        A version that conflicts with the records, or with a newer version, is left out.
        """
        versions = [decoder for topic in topics for decoder in self._decoders.registered(topic, self._part)]
        taken = []
        for decoder in reversed(versions):
            takes_place_of_text = not decoder.is_spread and decoder.arrow != pa.string()
            if not (self._has_text and self._shape is None and takes_place_of_text):
                with suppress(TypeConflictError):
                    self._shape = self.shape_with(decoder)
                    taken.append(decoder)
        if self._shape is not None:
            # Put the fields into the order in which the versions have introduced them.
            for decoder in taken:
                self._shape = self._shape.merged(_Shape(decoder.arrow, decoder.is_spread), self._part)
            self._shape = self._shape.merged(self._earlier, self._part)

    def convert(self, topics: Sequence[str], contents: Contents, headers: Sequence[Headers]) -> Converted:
        """Convert keys or values whose decoders are all included."""
        count = len(contents)
        part = self._part
        wanted, is_spread = self._shape or (pa.string(), False)
        wanted = pa.string() if wanted == pa.null() else wanted
        # An import could not tell a record without fields from a missing text.
        takes_text = self._has_text_beside_fields and wanted.num_fields > 0 if is_spread else wanted == pa.string()
        converted = Converted()
        raws: list[bytes | None] = [None] * count
        rests: list[bytes | None] = [None] * count
        typed: list[tuple[Sequence[int], pa.Array]] = []
        texts = [] if is_spread else typed
        decoders: dict[Decoder, Sequence[int]] = {}
        for decoder, group in self._groups(topics, contents, headers).items():
            indexes = group.indexes
            if isinstance(decoder, Decoder):
                decoders[decoder] = indexes
                decoded = decoder.decode(group.contents, group.start, wanted)
                typed.append((indexes, array_of(decoded.cells, decoder.column, wanted)))
                errors = dict.fromkeys(decoded.partial, _PARTIAL) | decoded.errors
                converted.errors |= {indexes[at]: reason for at, reason in errors.items()}
                converted.unfilled |= {indexes[at]: number for at, number in decoded.unfilled.items()}
                for at, rest in decoded.rests.items():
                    rests[indexes[at]] = rest
                kept: Sequence[int] = [indexes[at] for at in errors]
            elif decoder is None and takes_text:
                array, others = _texts(group.contents)
                texts.append((indexes, array))
                kept = [indexes[at] for at in others]
                if self._known:  # so that an import, which encodes the others, writes these as they are
                    converted.errors |= dict.fromkeys(indexes, _WITHOUT_SCHEMA)
                    kept = indexes
            else:
                converted.errors |= dict.fromkeys(indexes, _WITHOUT_SCHEMA if decoder is None else decoder)
                kept = indexes
            for index in kept:
                raws[index] = contents[index]
        array = _in_order(typed, count, wanted)
        if is_spread:
            names = (record_columns.column_name(own.name) for own in wanted)
            converted.arrays |= dict(zip(names, array.flatten(), strict=True))
            array = _in_order(texts, count, pa.string())
        if takes_text or not is_spread:
            converted.arrays[record_columns.CONTENT[part]] = array
        converted.arrays[record_columns.RAW[part]] = pa.array(raws, pa.binary())
        if self._shape is not None:
            converted.arrays[record_columns.REST[part]] = pa.array(rests, pa.string()).cast(pa.json_())
            converted.arrays |= self._schema_columns(decoders, count, wanted)
        return converted

    def _schema_columns(
        self, decoders: dict[Decoder, Sequence[int]], count: int, wanted: pa.DataType
    ) -> dict[str, pa.Array]:
        """Return the columns that describe each row's schema. `decoders` has the indexes of each decoder's rows."""

        def column(cell_of: Callable[[Decoder], object], arrow: pa.DataType) -> pa.Array:
            parts = [(rows, pa.repeat(pa.scalar(cell_of(own), arrow), len(rows))) for own, rows in decoders.items()]
            return _in_order(parts, count, arrow)

        def absent(decoder: Decoder) -> str | None:
            fields = absent_fields(decoder.arrow, wanted) if decoder.schema_type == "AVRO" else ()
            return ",".join(fields) or None

        return {
            record_columns.SCHEMA_ID[self._part]: column(attrgetter("schema_id"), pa.int32()),
            record_columns.TYPE_NAME[self._part]: column(attrgetter("column.type.name"), pa.string()),
            record_columns.ABSENT[self._part]: column(absent, pa.string()),
        }

    def _groups(
        self, topics: Sequence[str], contents: Contents, headers: Sequence[Headers]
    ) -> dict[Decoder | str | None, _Group]:
        """Group the keys or values that are not null by their decoder, or by the reason why their schema has none.

        Those that name no schema are the group None.
        """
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
                return {None: _Group(indexes, present)}
            if len(set(map(_prefix_of, present))) == 1:
                lengths = list(map(len, present))
                sample = present[lengths.index(NUMBER_BYTES) if NUMBER_BYTES in lengths else 0]  # it may be a number
                decoder, _ = self._find(topics[0], sample, ())
                if isinstance(decoder, Decoder) and decoder.schema_type != "PROTOBUF":
                    return {decoder: _Group(indexes, present, PREFIX_BYTES)}
        members: dict[Decoder | str | None, dict[int, bytes]] = {}
        for index, content in zip(indexes, present, strict=True):
            decoder, payload = self._find(topics[index], content, headers[index])
            members.setdefault(decoder, {})[index] = payload
        return {decoder: _Group(list(some), list(some.values())) for decoder, some in members.items()}

    def _find(self, topic: str, content: bytes, headers: Headers) -> tuple[Decoder | str | None, bytes]:
        frame = frame_of(content, headers, is_key=self._part == "key")
        if frame is None:
            return None, content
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
