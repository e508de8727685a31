"""For every API and version the requests that name one topic, group or transactional id, out of their declarations.

What changes the rights that a request needs is varied: the kinds of its resource, who sends it, and null for "all".
"""

import itertools
from collections.abc import Iterator
from typing import Any, NamedTuple
from uuid import UUID

from tests.api.kafka.harness.messages import batch
from wire.messages import API, ApiKey
from wire.messages.produce import PartitionProduceData
from wire.schema import NO_UUID, Array, Blob, Fixed, Message, Nested, RecordBatches, Text, fields_in

NAME = "orders"
VARIED: dict[str, tuple[Any, ...]] = {
    "resource_type": (2, 4, 32),
    "key_type": (0, 1, 2),
    "transactional_id": (None, NAME),
    "replica_id": (-1, 1),
}
BY = "topics named"
"""Varied where a topic has a name or an id, and not both."""
VALUES: dict[str, Any] = {
    "acks": -1,
    "timeout_ms": 10_000,
    "num_partitions": 1,
    "replication_factor": 1,
    "count": 2,
    "session_epoch": -1,
    "partition_max_bytes": 1000,
    "cluster_id": None,
    "node_id": -1,
    "endpoint_type": 1,
    "cursor": None,
    "response_partition_limit": 100,
    "assignments": [],
    "configuration_keys": None,
    "states_filter": [],
    "state_filters": [],
    "producer_id_filters": [],
    "duration_filter": -1,
    "transactional_id_pattern": None,
    "types_filter": [],
    "resource_types": [],
}
"""Others are 0, or true."""


class NamedRequest(NamedTuple):
    key: ApiKey
    version: int
    choice: dict[str, Any]
    """Of what is varied; null or no items may mean all."""

    @property
    def variant(self) -> str:
        return ", ".join(f"{name} {value}" for name, value in self.choice.items())

    def message(self, topic_id: UUID) -> Message:
        return _message(API[self.key].request, self.version, topic_id, self.choice)


def requests(key: ApiKey, version: int) -> Iterator[NamedRequest]:
    message = API[key].request
    names = set(_names(message, version))
    varied = {name: values for name, values in VARIED.items() if name in names}
    if key not in (ApiKey.PRODUCE, ApiKey.INIT_PRODUCER_ID):
        varied.pop("transactional_id", None)  # the others cannot do without
    if BY in names:
        varied[BY] = ("by name", "by id")
    for values in itertools.product(*varied.values()):
        yield NamedRequest(key, version, dict(zip(varied, values, strict=True)))
    for field in fields_in(message, version):
        if isinstance(field.kind, Array):
            for everything in (None, []) if field.is_nullable(version) else ([],):
                yield NamedRequest(key, version, {field.name: everything})


def _has_both(message: type[Message], version: int) -> bool:
    fields = {field.name: field for field in fields_in(message, version)}
    return "topic_id" in fields and "name" in fields and fields["name"].is_nullable(version)


def _names(message: type[Message], version: int) -> Iterator[str]:
    if _has_both(message, version):
        yield BY
    for field in fields_in(message, version):
        kind = field.kind.element if isinstance(field.kind, Array) else field.kind
        yield field.name
        if isinstance(kind, Nested):
            yield from _names(kind.message, version)


def _message(message: type[Message], version: int, topic_id: UUID, choice: dict[str, Any]) -> Message:
    values = {}
    for field in fields_in(message, version):
        name = field.name
        if name in choice or name in VALUES:
            values[name] = choice.get(name, VALUES.get(name))
        elif message is PartitionProduceData and name == "records":
            values[name] = batch(b"1")
        else:
            values[name] = _value(field.kind, version, topic_id, choice)
    if _has_both(message, version):
        values |= {"name": None} if choice.get(BY) == "by id" else {"topic_id": NO_UUID}
    return message(**values)


def _value(kind: Any, version: int, topic_id: UUID, choice: dict[str, Any]) -> Any:
    match kind:
        case Fixed("?"):
            return True
        case Fixed("16s"):
            return topic_id
        case Fixed("d"):
            return 0.0
        case Fixed():
            return 0
        case Text():
            return NAME
        case Blob() | RecordBatches():
            return b""
        case Array(element):
            return [_value(element, version, topic_id, choice)]
        case Nested(nested):
            return _message(nested, version, topic_id, choice)
    raise AssertionError(kind)
