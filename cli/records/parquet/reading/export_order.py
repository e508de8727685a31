"""Puts the rows of exported files into the order of their offsets, whatever the files' names are.

Files usually follow each other, and are then read as they are. But two files of a partition overlap if their types
conflict, and a tool that rewrites an export may shuffle its rows. Such rows are sorted in a temporary file.

Invariant (X5): no row comes before a row of the same partition with a lower offset, so no value follows its tombstone.
"""

from __future__ import annotations

import os
import tempfile
from bisect import bisect_right
from collections import defaultdict
from functools import partial
from itertools import accumulate, groupby
from operator import attrgetter
from typing import TYPE_CHECKING, Any, BinaryIO, Final, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from cli.records.inputs.line_runs import RUN_RECORDS
from cli.records.parquet import record_columns
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.plain_text import printable

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from cli.records.parquet.reading.input_file import InputFile

SORTED_BYTES: Final = 32 << 20
"""How many bytes of rows are sorted in memory at once."""
PIECE_BYTES: Final = 1 << 17
"""How many bytes of each sorted sequence are in memory while the sequences are merged."""
_LAST: Final = 2**63 - 1
"""The partition and the offset of a row that has none, because a user has added it."""
_POSITION: Final = (record_columns.TOPIC, record_columns.PARTITION, record_columns.OFFSET)
_ASCENDING: Final = [(name, "ascending") for name in _POSITION]
_NEEDED: Final = {record_columns.TOMBSTONE, record_columns.PARTITION, record_columns.OFFSET}

_Position = tuple[str, int, int]


class FileGroup(NamedTuple):
    """Files whose rows are read together."""

    files: Sequence[InputFile]
    needs_sorting: bool = False

    @property
    def name(self) -> str:
        return self.files[0].name + (" or a file that overlaps it" if len(self.files) > 1 else "")

    def batches(self) -> Iterator[Sequence[pa.StructArray]]:
        """Yield the rows. A batch has an array for each type of row, which is null where a row has another type."""
        if self.needs_sorting:
            return _sorted_batches(file.batches() for file in self.files)
        return ([batch] for file in self.files for batch in file.batches())


class _Span(NamedTuple):
    first: _Position
    last: _Position
    is_ordered: bool
    """Whether the rows of each partition have the order of their offsets."""
    file: InputFile


def in_order(files: Sequence[InputFile]) -> list[FileGroup]:
    """Return the files in the order in which to import them. Raise Failure if exported files have none."""
    others = [file for file in files if not _NEEDED.issubset(file.names)]
    if len(others) == len(files):
        return [FileGroup([file]) for file in files]
    if others:
        raise others[0].failure("it lacks the offsets of an export, which other files have: import it by itself")
    groups: list[list[_Span]] = []
    reached: _Position | None = None
    for span in sorted(map(_span_of, files), key=attrgetter("first")):
        if reached is None or span.first > reached:
            groups.append([])
        groups[-1].append(span)
        reached = max(reached or span.last, span.last)
    result = [FileGroup([span.file for span in own], len(own) > 1 or not own[0].is_ordered) for own in groups]
    for group in result:
        if len(group.files) > 1:
            _check_distinct(group)
    return result


def _position_batches(file: InputFile) -> Iterator[pa.StructArray]:
    for batch in file.batches([name for name in _POSITION if name in file.names]):
        try:
            yield _positions(batch)
        except (pa.ArrowInvalid, pa.ArrowNotImplementedError) as error:
            raise file.failure(f"{', '.join(_POSITION)} are not as kraft consume writes them: {error}") from None


def _positions(rows: pa.StructArray) -> pa.StructArray:
    has_topic = record_columns.TOPIC in rows.type.names
    topics = rows.field(record_columns.TOPIC) if has_topic else pa.nulls(len(rows))
    numbers = (rows.field(name).cast(pa.int64()).fill_null(_LAST) for name in _POSITION[1:])
    return pa.StructArray.from_arrays([topics.cast(pa.string()).fill_null(""), *numbers], _POSITION)


def _position_at(positions: pa.StructArray, index: int) -> _Position:
    topic, partition, offset = positions[index].as_py().values()
    return topic, partition, offset


def _span_of(file: InputFile) -> _Span:
    lowest: dict[tuple[str, int], int] = {}
    highest: dict[tuple[str, int], int] = {}
    is_ordered = True
    for positions in _position_batches(file):
        table = pa.Table.from_struct_array(positions)
        grouped = table.group_by(_POSITION[:2], use_threads=False).aggregate([(record_columns.OFFSET, "list")])
        for topic, partition, listed in zip(*grouped.columns, strict=True):
            key = topic.as_py(), partition.as_py()
            offsets = listed.values
            low, high = pc.min_max(offsets).as_py().values()
            is_ordered &= low >= highest.get(key, low) and not pc.less(offsets[1:], offsets[:-1]).true_count
            lowest[key] = min(low, lowest.get(key, low))
            highest[key] = max(high, highest.get(key, high))
    return _Span((*min(lowest), lowest[min(lowest)]), (*max(highest), highest[max(highest)]), is_ordered, file)


def _check_distinct(group: FileGroup) -> None:
    """Refuse files that have the same offset twice. They are copies, or come from two topics with the same name."""
    before: list[pa.StructArray] = []
    for (batch,) in _sorted_batches(map(_position_batches, group.files)):
        positions = pa.concat_arrays([*before, batch])
        before = [batch[-1:]]
        repeated = positions[1:]
        earlier = positions[:-1]
        topics, partitions, offsets = (pc.equal(repeated.field(name), earlier.field(name)) for name in _POSITION)
        are_same = pc.and_(pc.and_(topics, partitions), offsets)
        repeated = repeated.filter(pc.and_(are_same, pc.not_equal(repeated.field(record_columns.OFFSET), _LAST)))
        if len(repeated):
            _, partition, offset = _position_at(repeated, 0)
            problem = f"offset {offset} of partition {partition} is there twice, in {group.name}"
            raise Failure(printable(f"{problem}: import one export at a time, the oldest first"), ExitCode.CONFLICT)


def _sorted_batches(sources: Iterable[Iterator[pa.StructArray]]) -> Iterator[Sequence[pa.StructArray]]:
    try:
        with tempfile.TemporaryFile() as spool:
            sequences = [_spooled(rows, spool) for batches in sources for rows in _portions(batches)]
            spool.flush()
            yield from _merged(sequences)
    except OSError as error:
        raise Failure(
            f"the rows must be sorted by offset in a temporary file: {error.strerror}. Set TMPDIR to another folder"
        ) from None


def _portions(batches: Iterator[pa.StructArray]) -> Iterator[pa.StructArray]:
    """Join batches of the same type to arrays of about `SORTED_BYTES`."""
    for _, alike in groupby(batches, attrgetter("type")):
        held: list[pa.StructArray] = []
        size_bytes = 0
        for batch in alike:
            held.append(batch)
            size_bytes += batch.nbytes
            if size_bytes >= SORTED_BYTES:
                yield pa.concat_arrays(held)
                held = []
                size_bytes = 0
        if held:
            yield pa.concat_arrays(held)


def _order_of(positions: pa.StructArray) -> pa.Array:
    return pc.sort_indices(pa.Table.from_struct_array(positions), _ASCENDING).cast(pa.int64())


def _spooled(rows: pa.StructArray, spool: BinaryIO) -> Iterator[pa.StructArray]:
    """Write the rows sorted, and return an iterator that reads them back in pieces."""
    order = _order_of(_positions(rows))
    step = max(1, len(rows) * PIECE_BYTES // max(1, rows.nbytes))
    extents = []
    for start in range(0, len(rows), step):
        piece = pa.RecordBatch.from_struct_array(rows.take(order[start : start + step])).serialize()
        extents.append((piece.size, spool.tell()))
        spool.write(piece)
    schema = pa.schema(list(rows.type))
    contents = (pa.py_buffer(os.pread(spool.fileno(), *extent)) for extent in extents)
    return (pa.ipc.read_record_batch(content, schema).to_struct_array() for content in contents)


class _Head(NamedTuple):
    """The next rows of a sorted sequence."""

    rows: pa.StructArray
    positions: pa.StructArray
    following: Iterator[pa.StructArray]


def _heads_of(sequences: Iterable[Iterator[pa.StructArray]]) -> list[_Head]:
    return [_Head(rows, _positions(rows), own) for own in sequences if (rows := next(own, None)) is not None]


def _merged(sequences: Sequence[Iterator[pa.StructArray]]) -> Iterator[Sequence[pa.StructArray]]:
    heads = _heads_of(sequences)
    while heads:
        # No row that is still on disk comes before this position.
        bound = min(_position_at(head.positions, -1) for head in heads)
        taken: dict[Any, list[pa.StructArray]] = defaultdict(list)
        left = []
        for rows, positions, following in heads:
            count = bisect_right(range(len(rows)), bound, key=partial(_position_at, positions))
            if count:
                taken[rows.type].append(rows[:count])
            left += [_Head(rows[count:], positions[count:], following)] if count < len(rows) else _heads_of([following])
        heads = left
        yield from _interleaved([pa.concat_arrays(alike) for alike in taken.values()])


def _interleaved(parts: Sequence[pa.StructArray]) -> Iterator[Sequence[pa.StructArray]]:
    """Yield the rows of all parts in their order, in batches as `FileGroup.batches` describes them."""
    order = _order_of(pa.concat_arrays(list(map(_positions, parts))))
    starts = list(accumulate(map(len, parts[:-1]), initial=0))
    for at in range(0, len(order), RUN_RECORDS):
        batch = []
        for part, start in zip(parts, starts, strict=True):
            indexes = pc.subtract(order[at : at + RUN_RECORDS], start)
            is_own = pc.and_(pc.greater_equal(indexes, 0), pc.less(indexes, len(part)))
            batch.append(part.take(pc.if_else(is_own, indexes, None)))
        yield batch
