"""The names of the columns that an export has besides the fields of the values. The module is pure."""

from typing import Final

TOPIC: Final = "_topic"
PARTITION: Final = "_partition"
PARTITIONS_COUNT: Final = "_partitions_count"
"""How many partitions the topic had. It is a column, because tools that rewrite a file drop its metadata."""
OFFSET: Final = "_offset"
TIMESTAMP: Final = "_timestamp"
HEADERS: Final = "_headers"
TOMBSTONE: Final = "_tombstone"
CONTENT: Final = {"key": "_key", "value": "_value"}
"""The key or value as text, or with the type of its schema. A value that is a record has its fields instead."""
REST: Final = {"key": "_key_rest", "value": "_value_rest"}
"""The JSON of a key or value that its column does not hold exactly. For a value that is a record, it is an object with
only those fields that their columns do not hold exactly, or that have no column."""
RAW: Final = {"key": "_raw_key", "value": "_raw_value"}
"""The stored bytes of a key or value that is neither decoded nor text."""
SCHEMA_ID: Final = {"key": "_key_schema_id", "value": "_value_schema_id"}
TYPE_NAME: Final = {"key": "_key_type", "value": "_value_type"}
"""The full name of the Avro record or the Protobuf message. A topic may have several, even with the same fields."""
ABSENT: Final = {"key": "_key_absent", "value": "_value_absent"}
"""The fields that have columns, but that the record's Avro schema lacks, such as `currency,lines.discount`. An import
gives them their defaults. In the other formats, a null already means that the record lacks the field."""
NAMES: Final = frozenset((TOPIC, PARTITION, PARTITIONS_COUNT, OFFSET, TIMESTAMP, HEADERS, TOMBSTONE)).union(
    CONTENT.values(), REST.values(), RAW.values(), SCHEMA_ID.values(), TYPE_NAME.values(), ABSENT.values()
)
_FIELD_PREFIX: Final = "value."


def column_name(field: str) -> str:
    """Return the name of a field's column. It differs from all `NAMES`, also for SQL, which ignores the case."""
    return _FIELD_PREFIX + field if _is_reserved(field) else field


def field_name(column: str) -> str:
    """Return the field for which `column_name` gives this name."""
    return column.removeprefix(_FIELD_PREFIX) if _is_reserved(column) else column


def _is_reserved(name: str) -> bool:
    while name.startswith(_FIELD_PREFIX):
        name = name.removeprefix(_FIELD_PREFIX)
    return not name or name.lower() in NAMES
