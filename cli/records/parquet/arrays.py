"""Operations on whole Arrow arrays that pyarrow lacks."""

import pyarrow as pa
import pyarrow.compute as pc


def members_of(array: pa.ListArray) -> tuple[pa.Array, pa.Array]:
    """Return the members of all lists or maps in one array, and the offset at which each list begins in it.

    The offsets have one more item, for the end. The members of a map are structs of a key and a value.
    """
    offsets = array.offsets
    start = offsets[0]
    return array.values[start.as_py() : offsets[-1].as_py()], pc.subtract(offsets, start)


def joined(*arrays: pa.Array | bytes) -> pa.Array:
    """Return the concatenation of the arrays' bytes for each row."""
    return pc.binary_join_element_wise(*arrays, b"", null_handling="replace")


def row_bytes(array: pa.Array) -> pa.Array:
    """Return bytes for each item that change if the item does, whatever the widths and units of its types."""
    arrow = array.type
    if isinstance(arrow, pa.BaseExtensionType):
        return row_bytes(array.storage)
    if pa.types.is_struct(arrow):
        own = joined(pa.repeat(b"", len(array)), *map(row_bytes, array.flatten()))
    elif pa.types.is_nested(arrow):
        members, offsets = members_of(array)
        own = pc.binary_join(pa.ListArray.from_arrays(offsets, row_bytes(members)), b"")
    elif pa.types.is_timestamp(arrow):
        own = array.cast(pa.timestamp("us", arrow.tz), safe=False).view(pa.binary(8)).cast(pa.binary())
    elif pa.types.is_interval(arrow):
        own = array.view(pa.binary(16)).cast(pa.binary())
    elif pa.types.is_binary(arrow) or pa.types.is_fixed_size_binary(arrow):
        own = array.cast(pa.binary())
    else:
        own = array.cast(pa.string()).cast(pa.binary())
    return pc.if_else(array.is_null(), b"\0", joined(own, b"\1"))
