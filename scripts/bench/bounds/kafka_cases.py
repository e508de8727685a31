"""The worst requests of each Kafka API, made from its declaration: each of its lists in turn is as long as allowed.

Each is also sent with the longest list that is handled without steps.
"""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final, NamedTuple

from msgspec import structs

from api.kafka.lists.list_rule import AtMost
from api.kafka.lists.long_messages import ENTRIES_MAX
from api.kafka.registry import VERSIONS, load_api
from wire.messages import API, ApiKey
from wire.record_batch import build_batch
from wire.schema import Array, Field, Fixed, Kind, Message, Nested, Text, fields_in

WIDE: Final = "wide"
"""A topic with many partitions, and a group with offsets for all of them."""
BY_NAME_UNTIL: Final = {
    ApiKey.TXN_OFFSET_COMMIT: 5,
    ApiKey.PRODUCE: 12,
    ApiKey.FETCH: 12,
    ApiKey.OFFSET_COMMIT: 9,
    ApiKey.OFFSET_FETCH: 9,
}
PARTITION_FIELDS: Final = frozenset({"index", "partition", "partition_index", "partitions", "partition_indexes"})
VALUES: Final[dict[str, Any]] = {
    **dict.fromkeys(("acks", "num_partitions", "replication_factor", "broker_ids", "replicas", "acknowledge_types"), 1),
    **dict.fromkeys(("timeout_ms", "session_timeout_ms"), 30_000),
    **dict.fromkeys(("resource_type", "resource_type_filter", "resource_types"), 2),
    **dict.fromkeys(("operation", "permission_type"), 3),
    **dict.fromkeys(("validate_only", "include_synonyms", "include_topic_authorized_operations"), True),
    **dict.fromkeys(("principal", "principal_filter"), "User:other"),
    **dict.fromkeys(("host", "host_filter"), "*"),
    "allow_auto_topic_creation": False,
    "committed": True,
    "entity_type": "user",
    "member_id": "",
    "partition_max_bytes": 1 << 20,
    "records": bytes(build_batch([(None, b"x", (), 0)])),
}


class KafkaCase(NamedTuple):
    name: str
    key: ApiKey
    version: int
    request: Callable[[], Message]


def list_paths(message: type[Message], version: int) -> Iterator[tuple[str, ...]]:
    """Yield the names that lead to each list of a message."""
    for field in fields_in(message, version):
        if isinstance(field.kind, Array):
            yield (field.name,)
            if isinstance(field.kind.element, Nested):
                yield from ((field.name, *path) for path in list_paths(field.kind.element.message, version))


def kafka_cases() -> Iterator[KafkaCase]:
    for key, versions in VERSIONS.items():
        if key is ApiKey.TXN_OFFSET_COMMIT:
            add = partial(build, API[ApiKey.ADD_OFFSETS_TO_TXN].request, 3, (), 0)
            yield KafkaCase("AddOffsetsToTxn: for the commits", ApiKey.ADD_OFFSETS_TO_TXN, 3, add)
        api = API[key]
        last = BY_NAME_UNTIL.get(key, versions[-1])
        paths = {path: version for version in range(versions[0], last + 1) for path in list_paths(api.request, version)}
        for path, version in paths.items():
            for count in sorted({max(1, load_api(key).lists.at_once - len(path) + 1), _allowed_count(key, path)}):
                make = partial(build, api.request, version, path, count)
                yield KafkaCase(f"{api.name}: {count:,} {'.'.join(path)}", key, version, make)
        if paths:
            path, version = next(iter(paths.items()))
            make = partial(build, api.request, version, path, ENTRIES_MAX + 1)
            yield KafkaCase(f"{api.name}: too many", key, version, make)
        if any(list_paths(api.response, last)) and key not in {ApiKey.SASL_HANDSHAKE, ApiKey.DELETE_ACLS}:
            yield KafkaCase(f"{api.name}: everything", key, last, partial(_everything, key, last))
    end = partial(build, API[ApiKey.END_TXN].request, 3, (), 0)
    yield KafkaCase("EndTxn: of all that was added", ApiKey.END_TXN, 3, end)
    metadata = API[ApiKey.METADATA].request
    names = partial(build, metadata, 12, ("topics",), ENTRIES_MAX)
    creating = "Metadata: topics to be created"
    yield KafkaCase(creating, ApiKey.METADATA, 12, lambda: structs.replace(names(), allow_auto_topic_creation=True))


def _allowed_count(key: ApiKey, path: tuple[str, ...]) -> int:
    rule = load_api(key).lists
    if isinstance(rule, AtMost) and any(f"{limited}.".startswith(".".join(path) + ".") for limited in rule.paths):
        return rule.count
    return ENTRIES_MAX - len(path)


def build(message: type[Message], version: int, path: tuple[str, ...], count: int, number: int | None = None) -> Any:
    """Return a message whose list at `path` has `count` entries; `number`: the message is this one of them."""
    values: dict[str, Any] = {}
    for field in fields_in(message, version):
        if not isinstance(field.kind, Array):
            values[field.name] = _value(field, field.kind, number)
        elif path and field.name == path[0]:
            element = field.kind.element
            if not isinstance(element, Nested):
                values[field.name] = [_value(field, element, index) for index in range(count)]
            elif path[1:]:
                values[field.name] = [build(element.message, version, path[1:], count)]
            else:
                values[field.name] = _entries(element.message, version, count)
    return message(**values)


def _entries(message: type[Message], version: int, count: int) -> list[Message]:
    first, second = (build(message, version, (), 0, number) for number in range(2))
    varying = [
        field for field in fields_in(message, version) if getattr(first, field.name) != getattr(second, field.name)
    ]
    return [
        structs.replace(first, **{field.name: _value(field, field.kind, number) for field in varying})
        for number in range(count)
    ]


def _value(field: Field, kind: Kind, number: int | None) -> Any:
    """The first names and numbers are those of the bench's topics, groups and partitions."""
    if field.name in VALUES:
        return VALUES[field.name]
    if isinstance(kind, Text):
        is_optional = field.default is None or (field.name == "transactional_id" and field.is_nullable(0))
        if is_optional and not isinstance(field.kind, Array):  # a list may be null, but its names may not
            return None
        return WIDE if number is None else f"n{number}"
    if isinstance(kind, Fixed) and (field.name in PARTITION_FIELDS or isinstance(field.kind, Array)):
        return number or 0
    return field.default


def _everything(key: ApiKey, version: int) -> Message:
    """A short request whose answer has all that the cluster holds of its kind."""
    request = API[key].request
    if key is ApiKey.OFFSET_FETCH:
        asked = build(request, version, ("groups",), 1)
        return request(groups=[type(asked.groups[0])(WIDE, topics=None)])
    nulls = {field.name: None for field in fields_in(request, version) if field.is_nullable(version)}
    any_acl = dict.fromkeys(("resource_type_filter", "pattern_type_filter", "operation", "permission_type"), 1)
    return request(
        **nulls, **(any_acl if key is ApiKey.DESCRIBE_ACLS else {}), **({"acks": 1} if key is ApiKey.PRODUCE else {})
    )
