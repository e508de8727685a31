"""Describes how consumer groups (KIP-848) and share groups are stored. Unlike a classic group, each has many records.

Each record has a type, numbered as in Kafka's coordinator. A key starts with the record's type (int16), and a value
starts with its version. The class of a key declares the type as its only version, and has the field `group_id`. Pure.
Invalid bytes raise DecodeError.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

from broker.coordination.effects import LogRecord, Now
from broker.coordination.versioned import encode_versioned
from broker.groups.context import GroupContext
from broker.groups.group import Group
from wire.schema import Message


class KindRecord(NamedTuple):
    """A decoded record of a consumer group or share group. `value` is None for a tombstone."""

    key: Any
    value: Any


class Kind(NamedTuple):
    """The record types of one kind of group, and the function that loads such a group."""

    values: Mapping[type[Message], type[Message]]
    """Maps the class of each key to the class of its value."""
    load: Callable[[str, Sequence[KindRecord], GroupContext, Now], Group]
    """Builds a group from the last value of each of its keys. The records come in any order, and may include only the
    first part of a write."""


def kind_record(key: Message, value: Message | None) -> LogRecord:
    """Encode a key and its value as a log record. A value of None makes a tombstone."""
    encoded = None if value is None else encode_versioned(value, value.wire_versions.last)
    return LogRecord(encode_versioned(key, key.wire_versions.last), encoded)
