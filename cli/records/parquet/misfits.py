"""Counts what the typed columns of an export do not hold, so that the command can say where it is."""

from collections import Counter
from collections.abc import Iterator

from cli.records.parquet import record_columns
from cli.records.parquet.contents import Converted
from cli.records.parquet.spool import Chunk
from cli.terminal.rendering import count


class Misfits:
    def __init__(self) -> None:
        self._counts = Counter[tuple[str, str]]()
        """By the noun for what is counted, and what is said about it."""
        self._firsts: dict[tuple[str, str], str] = {}

    def add(self, part: str, chunk: Chunk, converted: Converted) -> None:
        """Count the misfits among the keys or the values of a chunk."""

        def note(noun: str, words: str, number: int, at: int, reason: str = "") -> None:
            self._counts[noun, words] += number
            location = f"offset {chunk.offsets[at]} of {chunk.topics[at]}-{chunk.partitions[at]}"
            self._firsts.setdefault((noun, words), location + reason)

        if errors := converted.errors:
            words = f"did not decode, so the column {record_columns.RAW[part]} has the bytes"
            note(part, words, len(errors), min(errors), f": {errors[min(errors)]}")
        if unfilled := converted.unfilled:
            words = f"had to be null or rounded, so the column {record_columns.REST[part]} has what was written"
            note("cell", words, sum(unfilled.values()), min(unfilled))

    def texts(self) -> Iterator[str]:
        for (noun, words), number in self._counts.items():
            yield f"{count(number, noun)} {words}. The first is at {self._firsts[noun, words]}."
