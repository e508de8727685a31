"""`kraft produce --input parquet`: makes a record of each row. The rows of our own export become the records they were.

There are two steps, and `Resumption` works between them. So what `--resume` compares are the rows themselves, and not
their records, which would differ after the user has registered a schema that fits a refused row.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from functools import reduce
from itertools import compress, pairwise
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

from cli.records.inputs.line_runs import InputRun, Line, RunSplitter
from cli.records.inputs.needed_options import options_for
from cli.records.parquet import record_columns
from cli.records.parquet.arrays import members_of, row_bytes
from cli.records.parquet.avro_rows import avro_contents
from cli.records.parquet.columns import column_of
from cli.records.parquet.exported_fields import ExportedFields
from cli.records.parquet.json_rows import UnfitValueError, json_values, text_of
from cli.records.parquet.key_check import check_keys
from cli.records.parquet.raw_check import refuse_id
from cli.records.parquet.reading.export_order import in_order
from cli.records.parquet.reading.unusual_values import traits_of
from cli.records.schema_types import schema_type_of
from cli.terminal.failure import Failure
from cli.terminal.plain_text import printable
from schemas.framing import KEY_HEADER, VALUE_HEADER, prefix_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from cli.records.inputs.key_partitions import KeyPartitions
    from cli.records.inputs.record_times import TimeField
    from cli.records.parquet.reading.input_file import InputFile
    from cli.records.producing.schema_encoding import SchemaEncoder

Headers = tuple[tuple[str, bytes | None], ...]

_SCHEMA_OPTIONS: Final = {"key": "--key-schema", "value": "--schema"}
_SCHEMA_HEADERS: Final = {"key": KEY_HEADER, "value": VALUE_HEADER}
_EXPORTED_TYPES: Final = {
    record_columns.PARTITION: pa.int32(),
    record_columns.TOMBSTONE: pa.bool_(),
    record_columns.HEADERS: pa.list_(pa.struct([("name", pa.string()), ("value", pa.binary())])),
    **dict.fromkeys(record_columns.RAW.values(), pa.binary()),
    **dict.fromkeys(record_columns.REST.values(), pa.string()),
    **dict.fromkeys(record_columns.TYPE_NAME.values(), pa.string()),
    **dict.fromkeys(record_columns.ABSENT.values(), pa.string()),
    **dict.fromkeys(record_columns.SCHEMA_ID.values(), pa.int32()),
}
"""The types to which the columns of an export are cast, because a tool that has rewritten it may have changed them."""
_NO_FIELDS: Final = pa.scalar({}, pa.struct([]))
_decode_fields: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


@dataclass(frozen=True, slots=True)
class ParquetOptions:
    key_field: str | None
    time_field: TimeField | None
    encoders: Mapping[str, SchemaEncoder]
    """The encoder for each of "key" and "value" that has a schema."""
    check_raw: Callable[[str, bytes, Headers], None] | None = None
    """Gets the part, the bytes and the headers of each raw key or value, and may raise UnfitValueError."""
    key_partitions: KeyPartitions | None = None
    """Checks the keys of an export. None if the user has chosen the partitions."""
    keeps_partitions: bool = False
    """Whether the rows of an export keep their partitions even if `key_field` gives them new keys."""


class _Contents:
    """Converts columns to keys or to values, with a schema or as JSON."""

    def __init__(self, part: str, encoder: SchemaEncoder | None) -> None:
        self._part = part
        self._encoder = encoder
        types = None if encoder is None else encoder.types()
        self._column = None if types is None else column_of(types, types.root)
        self._is_avro = types is not None and schema_type_of(types) == "AVRO"
        self._other_messages = (
            set() if types is None else {types.types[at].name for at in types.messages.values() if at != types.root}
        )
        self._type_name: str | None = None

    def check_type_names(self, names: pa.Array) -> None:
        """Refuse rows whose record types the schema would merge, because it encodes every row as the same type."""
        for name in names.drop_null().unique().to_pylist() if self._encoder else ():
            self._type_name = self._type_name or name
            if name != self._type_name or name in self._other_messages:
                column = record_columns.TYPE_NAME[self._part]
                raise UnfitValueError(
                    f"the {self._part} is a {name}, but would be written as another type: copy such a topic with "
                    f"--format ndjson, or remove the column {column} to accept that"
                )

    def of_exported(
        self, array: pa.Array, name: str, rests: pa.Array, absents: pa.Array, *, is_json_text: bool
    ) -> list[bytes]:
        """Convert exported items. `absents` and `is_json_text` are explained at `ExportedFields`."""
        contents = [b""] * len(array)
        absents = absents.fill_null("")
        for paths in absents.unique().to_pylist():
            is_own = pc.equal(absents, paths)
            own = ExportedFields(paths.split(","), is_json_text).restore(array.filter(is_own), self._column)
            _fill(contents, is_own, self.of_typed(own, name, rests.filter(is_own)))
        return contents

    def of_typed(self, array: pa.Array, name: str, rests: pa.Array | None = None) -> list[bytes]:
        """Convert the items of the column `name`, which is empty for whole rows."""
        has_rests = rests is not None and rests.null_count < len(rests)
        if self._is_avro and self._encoder and self._column and not has_rests:
            contents = avro_contents(array, self._column, prefix_of(self._encoder.schema_id))
            if contents is not None:
                return contents
        values = json_values(array, self._column, name)
        if rests is not None and has_rests:
            for index, rest in enumerate(json_values(rests.cast(pa.json_()), None, record_columns.REST[self._part])):
                if rest is not None:
                    values[index] = rest if name else values[index] | _fields_in(rest)
        if self._part == "key" and self._encoder is None:
            return [text_of(value).encode() for value in values]
        return self.of_texts(list(map(msgspec.json.encode, values)))

    def of_texts(self, texts: list[bytes]) -> list[bytes]:
        if self._encoder is None:
            return texts
        contents = []
        for result in self._encoder.encode_each(texts):
            if isinstance(result, str):
                raise UnfitValueError(result)
            contents.append(result)
        return contents


def _fields_in(rest: msgspec.Raw) -> dict[str, msgspec.Raw]:
    try:
        return _decode_fields(rest)
    except msgspec.ValidationError:
        raise UnfitValueError(f"{record_columns.REST['value']} is not an object") from None


class _Held(NamedTuple):
    """A batch between the two steps."""

    first: int
    """The number of its first row."""
    parts: Sequence[pa.StructArray]
    """The rows, as `FileGroup.batches` yields them."""
    file_name: str


class ParquetInput:
    """Reads files as one table, whose rows are numbered from 1."""

    def __init__(self, files: Sequence[InputFile], options: ParquetOptions, notice: Callable[[str], None]) -> None:
        """Raises Failure if a file lacks a column that the options name, or if exported files have no order."""
        self._options = options
        self._notice = notice
        self._noticed: set[str] = set()
        self._held: deque[_Held] = deque()
        self._contents = {part: _Contents(part, options.encoders.get(part)) for part in ("key", "value")}
        self._files = [file for file in files if file.rows_count]
        for file in self._files:
            self._check_columns(file)
        self._groups = in_order(self._files)
        self._notice_lost_index()

    def _notice_lost_index(self) -> None:
        for file in self._files:
            if file.loses_index():
                place = printable(f" in {file.name}") if file.name else ""
                self._notice(
                    f"The index of integers{place} has no name, so it is left out. To import it, call reset_index() "
                    "before to_parquet()."
                )
                return

    def _check_columns(self, file: InputFile) -> None:
        options = self._options
        time_name = None if options.time_field is None else options.time_field.name
        for option, name in (("--key-field", options.key_field), ("--time-field", time_name)):
            if name is not None and name not in file.names:
                listed = ", ".join(file.names)[:200]
                raise file.failure(f"the file has no column {name!r} for {option}: it has {listed}")
        if record_columns.TOMBSTONE in file.names and options.key_field is None and options.key_partitions is not None:
            check_keys(file, options.key_partitions, options.encoders.get("key"))

    def check_rows(self) -> None:
        """Read all files, and raise Failure for damage, or for a type or an unusual value that the target can't hold.

        Converting everything twice would take too long, so only the batches that have something new are converted.
        """
        seen: set[object] = set()
        for file in self._files:
            first = 1
            for batch in file.batches():
                traits = {str(batch.type), *traits_of(batch)}
                if not traits <= seen:
                    seen |= traits
                    deque(self._convert(range(first, first + len(batch)), [batch], file.name), maxlen=0)
                first += len(batch)

    def rows(self, first_wanted: int) -> Iterator[InputRun]:
        """Yield runs whose values stand for the rows. `records` takes those of them from row `first_wanted` on."""
        first = 1
        for group in self._groups:
            for parts in group.batches():
                numbers = range(first, first + len(parts[0]))
                if numbers.stop > first_wanted:
                    self._held.append(_Held(first, parts, group.name))
                own_bytes = (pc.if_else(part.is_valid(), row_bytes(part), None) for part in parts)
                yield InputRun(numbers, None, pc.coalesce(*own_bytes).to_pylist())
                first = numbers.stop

    def records(self, runs: Iterator[InputRun]) -> Iterator[InputRun]:
        """Yield the records for the runs of `rows`. If a row is unfit, yield those before it, and raise Failure."""
        for run in runs:
            while self._held[0].first + len(self._held[0].parts[0]) <= run.numbers[0]:
                self._held.popleft()
            first, parts, file_name = self._held[0]
            if len(run) < len(parts[0]):
                parts = [part.take([number - first for number in run.numbers]) for part in parts]
            for converted in self._convert(run.numbers, parts, file_name):
                splitter = RunSplitter()
                yield from splitter.add(converted)
                if not splitter.is_empty:
                    yield splitter.take()

    def _convert(self, numbers: Sequence[int], parts: Sequence[pa.StructArray], file_name: str) -> Iterator[InputRun]:
        """Whole columns are converted at once, so the unfit row is found by halving the batch."""
        try:
            converted = self._records_of(numbers, parts[0]) if len(parts) == 1 else self._mixed_records(numbers, parts)
        except (UnfitValueError, pa.ArrowInvalid, pa.ArrowNotImplementedError, pa.ArrowTypeError) as error:
            if len(numbers) == 1:
                place = f" (in {file_name})" if file_name else ""
                raise Failure(
                    printable(f"row {numbers[0]}{place}: {error}"), needed_options=options_for(error)
                ) from None
        else:
            yield converted
            return
        for half in (slice(len(numbers) // 2), slice(len(numbers) // 2, None)):
            yield from self._convert(numbers[half], [part[half] for part in parts], file_name)

    def _mixed_records(self, numbers: Sequence[int], parts: Sequence[pa.StructArray]) -> InputRun:
        lines: list[Line] = []
        for part in parts:
            if own := list(compress(numbers, part.is_valid().to_pylist())):
                lines += self._records_of(own, part.filter(part.is_valid()))
        return InputRun.of(sorted(lines, key=attrgetter("number")))

    def _records_of(self, numbers: Sequence[int], batch: pa.StructArray) -> InputRun:
        options = self._options
        columns = dict(zip(batch.type.names, batch.flatten(), strict=True))
        is_export = record_columns.TOMBSTONE in columns
        keys: list[Any] | None = None
        if options.key_field is not None:
            array = columns[options.key_field]
            keys = [None] * len(batch)
            _fill(keys, array.is_valid(), self._keys_of(array.drop_null(), options.key_field))
        times_ms = None
        if options.time_field is not None:
            times_ms = _field_times_ms(columns[options.time_field.name], options.time_field)
        elif is_export and record_columns.TIMESTAMP in columns:
            times_ms = _milliseconds(columns[record_columns.TIMESTAMP])
        nothing = [None] * len(batch)
        if is_export:
            return InputRun.of(self._exported_lines(numbers, columns, keys, times_ms or nothing))
        values = self._contents["value"].of_typed(batch, "")
        if times_ms is None and (keys is None or None not in keys):
            return InputRun(numbers, keys, values)
        return InputRun.of(list(map(Line, numbers, keys or nothing, values, [()] * len(numbers), times_ms or nothing)))

    def _keys_of(self, array: pa.Array, name: str) -> list[bytes]:
        is_as_is = array.type in (pa.string(), pa.binary()) or pa.types.is_integer(array.type)
        if pa.types.is_floating(array.type) and "key" not in self._options.encoders:
            # pandas stores ids as floats if one is missing, and 1001.0 would be another key than 1001.
            pairs = zip(array.to_pylist(), self._contents["key"].of_typed(array, name), strict=True)
            return [b"%d" % number if number.is_integer() else text for number, text in pairs]
        if not is_as_is or "key" in self._options.encoders:
            return self._contents["key"].of_typed(array, name)
        contents = array.cast(pa.string()) if pa.types.is_integer(array.type) else array
        keys: list[bytes] = contents.cast(pa.binary()).to_pylist()
        return keys

    def _exported_lines(
        self, numbers: Sequence[int], columns: dict[str, pa.Array], keys: list[Any] | None, times_ms: list[Any]
    ) -> list[Line]:
        stored = {name: array.type for name, array in columns.items()}
        for name, arrow in _EXPORTED_TYPES.items():
            found = columns.get(name, pa.nulls(len(numbers)))
            columns[name] = (found.storage if found.type == pa.json_() else found).cast(arrow)
        headers = _headers_of(columns[record_columns.HEADERS])
        partitions = columns[record_columns.PARTITION]
        if keys is None:
            keys = self._exported("key", columns, headers, stored)
        else:
            partitions = partitions if self._options.keeps_partitions else pa.nulls(len(numbers), pa.int32())
            _remove_schema_header("key", headers, [True] * len(numbers))
        values = self._exported("value", columns, headers, stored)
        if pc.less(partitions, 0).true_count:
            raise UnfitValueError(f"{record_columns.PARTITION} is negative")
        return list(map(Line, numbers, keys, values, headers, times_ms, partitions.to_pylist()))

    def _exported(
        self, part: str, columns: dict[str, pa.Array], headers: list[Headers], stored: Mapping[str, pa.DataType]
    ) -> list[bytes | None]:
        """Return the keys or the values of an export. Each is either raw, or text, or typed, or null.

        `stored` has the columns that the file itself has, with their types there.
        """
        name = record_columns.CONTENT[part]
        raws = columns[record_columns.RAW[part]]
        contents: list[bytes | None] = raws.to_pylist()
        if raws.null_count < len(raws) and self._options.check_raw is not None:
            self._check_raw_ids(part, columns[record_columns.SCHEMA_ID[part]].filter(raws.is_valid()))
            for raw, own_headers in zip(contents, headers, strict=True):
                if raw is not None:
                    self._options.check_raw(part, raw, own_headers)
        array = columns.get(name, pa.nulls(len(raws)))
        has_schema = columns[record_columns.SCHEMA_ID[part]].is_valid()
        is_text = pc.and_(pc.and_not(array.is_valid(), has_schema), array.type == pa.string())
        is_typed = pc.and_not(pc.or_(has_schema, array.is_valid()), is_text)
        if part == "value":
            is_tombstone = columns[record_columns.TOMBSTONE].fill_null(fill_value=False)
            is_text = pc.and_not(is_text, is_tombstone)
            is_typed = pc.invert(pc.or_(is_text, is_tombstone))
        is_text = pc.and_(is_text, raws.is_null())
        if is_text.true_count:
            _fill(contents, is_text, self._contents[part].of_texts(array.filter(is_text).cast(pa.binary()).to_pylist()))
        is_typed = pc.and_(is_typed, raws.is_null())
        if not is_typed.true_count:
            return contents
        if part not in self._options.encoders:
            option = _SCHEMA_OPTIONS[part]
            self._notice_once(f"The {part}s had a schema, and are now written as JSON. To encode them, add {option}.")
        fields = {record_columns.field_name(own): columns[own] for own in columns if own not in record_columns.NAMES}
        if part == "value" and record_columns.RAW[part] not in stored:
            _check_filled([array, columns[record_columns.REST[part]], *fields.values()], is_typed)
        if part == "value" and (fields or name not in columns):
            if pc.and_(is_typed, array.is_valid()).true_count:
                raise UnfitValueError(f"the value is in the column {name}: remove the column {next(iter(fields))}")
            name = ""
            array = pa.StructArray.from_arrays(fields.values(), fields) if fields else pa.repeat(_NO_FIELDS, len(raws))
        self._contents[part].check_type_names(columns[record_columns.TYPE_NAME[part]].filter(is_typed))
        rests = columns[record_columns.REST[part]].filter(is_typed)
        if rests.null_count < len(rests):
            self._notice_once(f"What the column {record_columns.REST[part]} has is written in place of other columns.")
        absents = columns[record_columns.ABSENT[part]].filter(is_typed)
        is_json_text = stored.get(record_columns.REST[part]) == pa.string()
        typed = self._contents[part].of_exported(
            array.filter(is_typed), name, rests, absents, is_json_text=is_json_text
        )
        _fill(contents, is_typed, typed)
        _remove_schema_header(part, headers, is_typed.to_pylist())
        return contents

    def _check_raw_ids(self, part: str, schema_ids: pa.Array) -> None:
        """Refuse raw bytes whose schema the export has known, unless the other rows get that id too (C5)."""
        encoder = self._options.encoders.get(part)
        for schema_id in schema_ids.drop_null().unique().to_pylist():
            if encoder is None or schema_id != encoder.schema_id:
                refuse_id(part, schema_id)

    def _notice_once(self, text: str) -> None:
        if text not in self._noticed:
            self._noticed.add(text)
            self._notice(text)


def _check_filled(arrays: list[pa.Array], rows: pa.Array) -> None:
    """Refuse one of these rows that is null in all arrays. A schema's defaults would invent a value for it."""
    if reduce(pc.and_, (array.is_null() for array in arrays), rows).true_count:
        raw = record_columns.RAW["value"]
        raise UnfitValueError(f"it has only nulls, as if its value was in {raw}: remove the row, or keep that column")


def _milliseconds(array: pa.Array) -> list[int | None]:
    if not pa.types.is_timestamp(array.type):
        raise UnfitValueError(f"{record_columns.TIMESTAMP} has the type {array.type}: name it with --time-field")
    times_ms: list[int | None] = array.cast(pa.timestamp("ms", "UTC"), safe=False).view(pa.int64()).to_pylist()
    return times_ms


def _field_times_ms(array: pa.Array, field: TimeField) -> list[int | None]:
    try:
        if pa.types.is_timestamp(array.type) and array.type.tz and not array.null_count:
            # Such a column needs no parsing, so it is enough to check its earliest and its latest time.
            for extreme in pc.min_max(array).values():
                field.timestamp_ms(json_values(pa.array([extreme]), None, field.name)[0])
            return _milliseconds(array)
        values = json_values(array, None, field.name)
        return [field.timestamp_ms(None if value is None else text_of(value)) for value in values]
    except ValueError as error:
        raise UnfitValueError(str(error), needed_options=options_for(error)) from None


def _fill(contents: list[Any], mask: pa.Array, some: list[bytes]) -> None:
    """Put `some` into the positions of `contents` at which the mask is true."""
    if len(some) == len(contents):
        contents[:] = some
        return
    for index, content in zip(compress(range(len(contents)), mask.to_pylist()), some, strict=True):
        contents[index] = content


def _headers_of(array: pa.Array) -> list[Headers]:
    members, offsets = members_of(array)
    names, values = members.flatten()
    if names.null_count:
        raise UnfitValueError(f"{record_columns.HEADERS} has a header without a name")
    pairs = tuple(zip(names.to_pylist(), values.to_pylist(), strict=True))
    return [pairs[start:end] for start, end in pairwise(offsets.to_pylist())]


def _remove_schema_header(part: str, headers: list[Headers], are_converted: list[bool]) -> None:
    """Remove the header that names the former schema, because readers would decode the new content with it."""
    if any(headers):
        for index in compress(range(len(headers)), are_converted):
            headers[index] = tuple(header for header in headers[index] if header[0] != _SCHEMA_HEADERS[part])
