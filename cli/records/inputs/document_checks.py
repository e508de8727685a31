"""Checks that the records of `kraft produce --input ndjson` keep their schemas (C5) and their keys' partitions (X2)."""

from __future__ import annotations

import os
import re
import stat
from typing import TYPE_CHECKING, Any, Final, Protocol

from cli.records.inputs.key_partitions import SplitKeysFailure
from cli.records.inputs.line_source import READ_BYTES
from cli.terminal.failure import Failure
from schemas.framing import KEY_HEADER

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cli.records.inputs.import_labels import ImportLabels
    from cli.records.inputs.key_partitions import KeyPartitions
    from cli.records.inputs.line_runs import InputRun, Line

_COUNT: Final = re.compile(rb'"partitions_count": ?(\d+)[,}]')
_OTHER_SIGNS: Final = (b'"key_schema_id"', b'{"event":"start"', b"\nid: ")
"""Lines with one of these may be refused although they name no other number of partitions."""


class KeyEncoder(Protocol):
    """The `SchemaEncoder` of `--key-schema`."""

    def restores(self, former_id: object) -> bool: ...


class DocumentChecks:
    """`labels` is None with `--schema-ids keep`, and `partitions` is None if the user has chosen the partitions."""

    def __init__(
        self, labels: ImportLabels | None, partitions: KeyPartitions | None, key_encoder: KeyEncoder | None
    ) -> None:
        self._labels = labels
        self._partitions = partitions
        self._key_encoder = key_encoder

    def apply(self, line: Line, document: dict[str, Any], source_count: int | None, *, is_export: bool) -> Line:
        """Return the record to write for a document. Raise Failure or ValueError if it must not be written."""
        written = line if self._labels is None else self._labels.apply(line, document, is_export=is_export)
        if self._partitions is not None and line.key is not None and line.partition is not None:
            is_changed = written.key != line.key or (is_export and self._converts_key(line, document))
            self._partitions.check(line.number, source_count, is_changed=is_changed)
        return written

    def check_text_key(self, line: Line, source_count: int | None, *, is_export: bool) -> None:
        """Do as `apply` for a keyed record that has no schema ids, and whose document names none."""
        if self._partitions is not None and line.partition is not None:
            is_changed = is_export and self._key_encoder is not None
            self._partitions.check(line.number, source_count, is_changed=is_changed)

    def _converts_key(self, line: Line, document: dict[str, Any]) -> bool:
        """Return whether `--decode` at the export and `--key-schema` here may together give a key other bytes."""
        former_id = document.get("key_schema_id")
        if self._key_encoder is None:
            return former_id is not None
        # An id that was in a header moves into the key's own bytes.
        return not self._key_encoder.restores(former_id) or any(name == KEY_HEADER for name, _ in line.headers)

    def check_file(self, descriptor: int, runs: Iterator[InputRun]) -> None:
        """Raise SplitKeysFailure if any line of a regular file will. A pipe can only be checked line by line.

        `runs` parses the input from the descriptor's position, which is the same again afterwards.
        """
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            return
        start = os.lseek(descriptor, 0, os.SEEK_CUR)
        if not self._may_split_keys(descriptor, start):
            return
        try:
            for _ in runs:
                pass
        except SplitKeysFailure:
            raise
        except Failure:
            pass  # the import writes the lines before an invalid one, and then reports it
        os.lseek(descriptor, start, os.SEEK_SET)

    def _may_split_keys(self, descriptor: int, position: int) -> bool:
        """Search the file for what could refuse a key. That is far faster than to parse it, which most files skip."""
        if self._partitions is None:
            return False
        if self._key_encoder is not None or (self._labels is not None and self._labels.translates):
            return True
        overlap_bytes = 64
        while piece := os.pread(descriptor, READ_BYTES + overlap_bytes, position):
            counts = set(_COUNT.findall(piece))
            if any(sign in piece for sign in _OTHER_SIGNS) or (counts and counts != {b"%d" % self._partitions.count}):
                return True
            position += READ_BYTES
        return False
