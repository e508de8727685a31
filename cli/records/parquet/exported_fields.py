"""Gives the fields of exported records back the meaning that a table's columns have blurred."""

from collections.abc import Collection
from dataclasses import dataclass

import pyarrow as pa

from cli.records.parquet.arrays import members_of
from cli.records.parquet.columns import Column


@dataclass(frozen=True, slots=True)
class ExportedFields:
    absent: Collection[str]
    """The fields that the records' version lacked, as in the column `record_columns.ABSENT`. Unless a user has filled
    their columns, they are left out, so that they get their defaults instead of null."""
    is_json_text: bool
    """Whether a tool has rewritten the columns of JSON as plain text."""

    def restore(self, array: pa.Array, wanted: Column | None, prefix: str = "") -> pa.Array:
        """Return the array as the schema's column `wanted` must get it."""
        arrow = array.type
        if wanted is None:
            return array
        if self.is_json_text and wanted.kind == "any" and arrow == pa.string():
            return pa.ExtensionArray.from_storage(pa.json_(), array)
        if wanted.kind == "bytes" and arrow == pa.string():  # the field was a string, so this is no base64
            return array.cast(pa.binary())
        if not pa.types.is_nested(arrow):
            return array
        if pa.types.is_struct(arrow):
            return self._structs(array, wanted, prefix)
        members, offsets = members_of(array)
        mask = array.is_null()
        if pa.types.is_map(arrow):
            keys, items = members.flatten()
            return pa.MapArray.from_arrays(offsets, keys, self.restore(items, wanted.item, prefix), mask=mask)
        return pa.ListArray.from_arrays(offsets, self.restore(members, wanted.item, prefix), mask=mask)

    def _structs(self, array: pa.StructArray, wanted: Column, prefix: str) -> pa.Array:
        children = dict(zip(array.type.names, array.flatten(), strict=True))
        for field, column in wanted.fields:
            if (child := children.get(field.name)) is None:
                continue
            path = prefix + field.name
            if path in self.absent and field.default is not None and child.null_count == len(child):
                del children[field.name]
            else:
                children[field.name] = self.restore(child, column, f"{path}.")
        if not children:
            return pa.array([{} if is_valid else None for is_valid in array.is_valid().to_pylist()], pa.struct([]))
        return pa.StructArray.from_arrays(children.values(), list(children), mask=array.is_null())
