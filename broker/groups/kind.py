"""How a kind of group other than the classic one is stored: in many records, each of a type of Kafka's coordinator.

A key starts with its type (int16) and a value with its version. The class of a key declares its type as its only
version, and has the field `group_id`. Pure; invalid bytes raise DecodeError.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

from broker.coordination.effects import LogRecord, Now
from broker.coordination.versioned import encode_versioned
from broker.groups.context import GroupContext
from broker.groups.group import Group
from wire.schema import Message


class KindRecord(NamedTuple):
    """A decoded record; `value` None: it is a tombstone."""

    key: Any
    value: Any


class Kind(NamedTuple):
    values: Mapping[type[Message], type[Message]]
    """The class of the value, by that of the key."""
    load: Callable[[str, Sequence[KindRecord], GroupContext, Now], Group]
    """Builds a group from the last value of each of its keys: in any order, and perhaps of a part of a write."""


def kind_record(key: Message, value: Message | None) -> LogRecord:
    """The log record; None deletes the key."""
    encoded = None if value is None else encode_versioned(value, value.wire_versions.last)
    return LogRecord(encode_versioned(key, key.wire_versions.last), encoded)
