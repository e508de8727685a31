"""Checks that the records of `kraft produce --input ndjson` keep their schemas (C5) and their keys' partitions (X2)."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final, Protocol

from schemas.framing import KEY_HEADER

if TYPE_CHECKING:
    from collections.abc import Iterable

    from cli.records.inputs.import_labels import ImportLabels
    from cli.records.inputs.key_partitions import KeyPartitions
    from cli.records.inputs.line_runs import Line

_COUNT: Final = re.compile(rb'"partitions_count"\s*:\s*(\d+)\D')
_OTHER_SIGNS: Final = (b'"key_schema_id"', b'"timestamp_type"')
"""Lines with one of these may be refused although they name no other number of partitions."""
_ID_SIGNS: Final = {
    b'"base64"': re.compile(rb'"base64"\s*:\s*"A[A-P](?!AAAA[A-D])'),
    b"\\u0000": re.compile(rb'\\u0000(?<="\\u0000)(?!(\\u0000){4})'),
}
"""How bytes begin that may have a schema id, in base64 and as text: with a zero byte, but not with five.

Each pattern is listed under its beginning, which is faster to search for.
"""
_OVERLAP_BYTES: Final = 64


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

    def check_plain_key(self, number: int, source_count: int | None, *, is_export: bool) -> None:
        """Do as `apply` for a record with a key and a partition, but no schema ids in its bytes or its document."""
        if self._partitions is not None:
            self._partitions.check(number, source_count, is_changed=is_export and self._key_encoder is not None)

    def _converts_key(self, line: Line, document: dict[str, Any]) -> bool:
        """Return whether `--decode` at the export and `--key-schema` here may together give a key other bytes."""
        former_id = document.get("key_schema_id")
        if self._key_encoder is None:
            return former_id is not None
        # An id that was in a header moves into the key's own bytes.
        return not self._key_encoder.restores(former_id) or any(name == KEY_HEADER for name, _ in line.headers)

    def may_refuse(self, pieces: Iterable[bytes]) -> bool:
        """Search a file for what these checks could refuse. That is far faster than to parse it, which most files skip.

        An id with a label is left out, because most exports of records with a schema have nothing else.
        """
        changes_keys = self._key_encoder is not None or (self._labels is not None and self._labels.translates)
        if self._partitions is not None and changes_keys:
            return True
        overlap = b""
        for piece in pieces:
            joined = overlap + piece.replace(b"\0", b"")  # PowerShell saves an export as UTF-16
            if self._may_split_keys(joined) or self._may_lack_labels(joined):
                return True
            overlap = joined[-_OVERLAP_BYTES:]
        return False

    def _may_split_keys(self, piece: bytes) -> bool:
        if self._partitions is None:
            return False
        counts = set(_COUNT.findall(piece)) if b'"partitions_count"' in piece else set()
        has_other_count = bool(counts) and counts != {b"%d" % self._partitions.count}
        return has_other_count or any(sign in piece for sign in _OTHER_SIGNS)

    def _may_lack_labels(self, piece: bytes) -> bool:
        if self._labels is None:
            return False
        has_id = any(start in piece and sign.search(piece) for start, sign in _ID_SIGNS.items())
        return has_id and b'_schema":' not in piece
