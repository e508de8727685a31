"""Checks before the first write that the keyed rows of an exported file may keep their partitions (X2)."""

from __future__ import annotations

from functools import reduce
from typing import TYPE_CHECKING, Final

import pyarrow as pa
import pyarrow.compute as pc

from cli.records.inputs.key_partitions import SplitKeysFailure
from cli.records.parquet import record_columns
from cli.records.parquet.arrays import members_of
from schemas.framing import KEY_HEADER

if TYPE_CHECKING:
    from cli.records.inputs.key_partitions import KeyPartitions
    from cli.records.parquet.reading.input_file import InputFile
    from cli.records.producing.schema_encoding import SchemaEncoder

_KEY: Final = record_columns.CONTENT["key"]
_RAW_KEY: Final = record_columns.RAW["key"]
_SCHEMA_ID: Final = record_columns.SCHEMA_ID["key"]
_COLUMNS: Final = (record_columns.PARTITION, record_columns.PARTITIONS_COUNT, _KEY, _RAW_KEY, _SCHEMA_ID)


def check_keys(file: InputFile, partitions: KeyPartitions, encoder: SchemaEncoder | None) -> None:
    """Raise Failure if a key of the export may belong in another partition. `encoder` is that of `--key-schema`."""
    wanted = _COLUMNS if encoder is None else (*_COLUMNS, record_columns.HEADERS)
    names = [name for name in wanted if name in file.names]
    if record_columns.PARTITION not in names:
        return
    first = 1
    for batch in file.batches(names):
        columns = {name: batch.field(name) if name in names else pa.nulls(len(batch)) for name in wanted}
        try:
            _check_batch(columns, first, partitions, encoder)
        except (pa.ArrowInvalid, pa.ArrowNotImplementedError) as error:
            raise file.failure(
                f"the columns {', '.join(names)} are not as kraft consume writes them: {error}"
            ) from None
        except SplitKeysFailure as failure:
            raise SplitKeysFailure(file.failure(failure.message).message, failure.exit_code) from None
        first += len(batch)


def _check_batch(
    columns: dict[str, pa.Array], first: int, partitions: KeyPartitions, encoder: SchemaEncoder | None
) -> None:
    has_key = reduce(pc.or_, (columns[name].is_valid() for name in (_KEY, _RAW_KEY, _SCHEMA_ID)))
    kinds = pa.table(
        {
            "number": pa.arange(first, first + len(has_key)),
            "count": columns[record_columns.PARTITIONS_COUNT].cast(pa.int32()),
            "schema_id": columns[_SCHEMA_ID].cast(pa.int32()),
            "is_raw": columns[_RAW_KEY].is_valid(),
        }
    ).filter(pc.and_(has_key, columns[record_columns.PARTITION].is_valid()))
    # Rows of the same kind get the same verdict, so only the first of each kind is checked.
    firsts = kinds.group_by(["count", "schema_id", "is_raw"], use_threads=False).aggregate([("number", "min")])
    for kind in firsts.sort_by("number_min").to_pylist():
        if kind["is_raw"]:
            is_changed = False
        elif encoder is None:
            is_changed = kind["schema_id"] is not None
        else:
            is_changed = not encoder.restores(kind["schema_id"]) or _names_key_schema(columns[record_columns.HEADERS])
        partitions.check(kind["number_min"], kind["count"], is_changed=is_changed)


def _names_key_schema(headers: pa.Array) -> bool:
    """Return whether any row has its key's schema in a header. The import moves that into the key's own bytes."""
    if not pa.types.is_list(headers.type) or not pa.types.is_struct(headers.type.value_type):
        return False
    names = members_of(headers)[0].flatten()[0]
    return bool(pc.equal(names, KEY_HEADER).true_count)
