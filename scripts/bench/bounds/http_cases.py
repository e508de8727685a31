"""The worst requests of each HTTP route, made from its declaration, and bodies that are hard for the guards."""

import gzip
import json
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from types import UnionType
from typing import Any, Final, NamedTuple, get_args

import msgspec
from msgspec import inspect

from api.http.routes import routes
from api.http.routing.route import Content, Route, by_media_type
from scripts.bench.bounds.kafka_cases import WIDE
from wire.record_batch import Compression, build_batch
from wire.records import RUN_HEADERS_MAX

C: Final = "/v3/clusters/-"
BODY_BYTES: Final = 16_000_000
COUNT: Final = 10_000
"""For a list that declares no limit."""
ATOMIC_PARTITIONS: Final = 1_000
COUNTS: Final = {("quotas:alter", "data"): 1_000}
PARTS: Final = {"cluster_id": "-", "topic": WIDE, "group": WIDE, "broker_id": "1", "config": "retention.ms"}
VALUES: Final[dict[str, Any]] = {
    **dict.fromkeys(("topic", "topic_name", "topics"), WIDE),
    "resource_type": "TOPIC",
    "pattern_type": "LITERAL",
    "principal": "User:other",
    "host": "*",
    "operation": "READ",
    "permission": "ALLOW",
    "replicas": 1,
    "broker_ids": 1,
    "offset": 0,
    "method": "DELETE",
    "path": f"{C}/topics/{WIDE}",
    "limits": {"producer_byte_rate": 1e9},
}


class HttpCase(NamedTuple):
    name: str
    method: str
    path: str
    body: Callable[[], bytes] = bytes
    headers: Mapping[str, str] = {}
    memory_bytes_max: int | None = None
    """A stricter bound than that of all requests. With it, another client's longest wait is measured too."""
    copies: int = 1
    """How many clients send the request at once. Together they must stay within `queued.max.request.bytes`."""


def lists_of(content: Content | None) -> dict[tuple[str, ...], inspect.ListType]:
    """Return the lists of a body or an answer, by the names that lead to them."""
    kinds = by_media_type(content).values()
    members: list[Any] = []
    for kind in kinds:
        members += get_args(kind) if isinstance(kind, UnionType) else [kind]
    return {path: found for member in members for path, found in _lists(inspect.type_info(member), ())}


def _lists(kind: inspect.Type, path: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], inspect.ListType]]:
    match kind:
        case inspect.Metadata():
            yield from _lists(kind.type, path)
        case inspect.UnionType():
            for member in kind.types:
                yield from _lists(member, path)
        case inspect.ListType():
            yield path, kind
            yield from _lists(kind.item_type, path)
        case inspect.StructType():
            for field in kind.fields:
                yield from _lists(field.type, (*path, field.encode_name))


def http_cases() -> Iterator[HttpCase]:
    for route in routes():
        name = f"{route.method} {route.path.replace('/v3/clusters/{cluster_id}', 'C')}"
        path = re.sub(r"\{(\w+)\}", lambda part: PARTS.get(part[1], "0"), route.path)
        path = path.replace("/0/records:consume", "/-/records:consume")
        # The name WIDE belongs to a consumer group, so a request for a share group of that name would just be refused.
        path = path.replace(f"/share-groups/{WIDE}", "/share-groups/queue")
        lists = {} if route.name == "produceKraftBundle" else lists_of(route.body)  # `_hard_bundles` has its cases
        for names, found in lists.items():
            where = ".".join(names)
            count = found.max_length or COUNTS.get((route.path.rpartition("/")[2], where), COUNT)
            yield HttpCase(f"{name}: {count:,} {where}", route.method, path, partial(_full, route, lists, names, count))
            yield HttpCase(f"{name}: 16 MB of {where}", route.method, path, partial(_overfull, lists, names))
        if route.method == "POST" and path.endswith(("/subscription", "/assignments")):
            instance = path.rpartition("/")[0]
            yield HttpCase(f"{name}: a poll", "GET", f"{instance}/records?timeout=1000")
            if path.endswith("/subscription"):  # a member would have later commits of its group refused
                yield HttpCase(f"{name}: its end", "DELETE", path)
        if route.method == "GET" and not route.is_stream and any(map(lists_of, route.answers.values())):
            yield HttpCase(name, "GET", path + "?timeout=0" * route.changes_state)
    yield from _hard_bodies()
    yield from _hard_bundles()


def wide_changes() -> Iterator[HttpCase]:
    """Short requests that change every partition of the wide topic; the last ones delete it and create it again."""
    topic = f"{C}/topics/{WIDE}"
    yield HttpCase("PUT a setting of the topic", "PUT", f"{topic}/configs/retention.ms", lambda: b'{"value":"-1"}')
    path = f"{C}/broker-configs/min.insync.replicas"
    yield HttpCase("PUT a setting of all brokers", "PUT", path, lambda: b'{"value":"1"}')
    yield HttpCase("DELETE the topic", "DELETE", topic)
    count = json.dumps({"topic_name": WIDE, "partitions_count": COUNT}).encode
    yield HttpCase(f"POST a topic of {COUNT:,} partitions", "POST", f"{C}/topics", count)


def _item(kind: inspect.Type, name: str, number: int) -> Any:
    if name in VALUES:
        return VALUES[name]
    match kind:
        case inspect.Metadata():
            return _item(kind.type, name, number)
        case inspect.UnionType():
            return _item(kind.types[0], name, number)
        case inspect.StructType():
            named = [field for field in kind.fields if field.required or field.name.startswith(("partition", "user"))]
            return {field.encode_name: _any_item(field.type, field.encode_name, number) for field in named}
        case inspect.StrType():
            return f"n{number}"
    return number


def _any_item(kind: inspect.Type, name: str, number: int) -> Any:
    found = dict(_lists(kind, ())).get(())
    return _item(kind, name, number) if found is None else [_item(found.item_type, name, number)]


def _nested(lists: Mapping[tuple[str, ...], inspect.ListType], names: tuple[str, ...], inner: Any) -> Any:
    for depth in reversed(range(len(names))):
        inner = {names[depth]: inner}
        if (outer := lists.get(names[:depth])) is not None:
            inner = [_item(outer.item_type, "", 0) | inner]
    return inner


def _full(route: Route, lists: Mapping[tuple[str, ...], inspect.ListType], names: tuple[str, ...], count: int) -> bytes:
    items = [_item(lists[names].item_type, names[-1], number) for number in range(count)]
    beside = {name: value for name, value in route.example.items() if name in {"atomic", "to", "group_id"}}
    if route.path.endswith("{cluster_id}/records:batch") and names == ("entries",):
        items = [item | {"partition_id": item["partition_id"] % ATOMIC_PARTITIONS} for item in items]
    if "topic_name" in route.example:
        beside |= {"topic_name": "new", "validate_only": True}
    return json.dumps(beside | _nested(lists, names, items)).encode()


def _overfull(lists: Mapping[tuple[str, ...], inspect.ListType], names: tuple[str, ...]) -> bytes:
    item = msgspec.json.encode(_item(lists[names].item_type, names[-1], 0))
    items = (item + b",") * (BODY_BYTES // (len(item) + 1)) + item
    return msgspec.json.encode(_nested(lists, names, msgspec.Raw(b"[%b]" % items)))


def _with_headers(encode: Callable[[object], bytes], records_count: int, headers_count: int) -> bytes:
    return encode({"records": [{"headers": [{"name": "h"}] * headers_count}] * records_count})


def _batch_of_headers(count: int) -> bytes:
    return bytes(build_batch([(None, None, [("", b"")] * count, 0)], compression=Compression.ZSTD))


def _bundle(parts_count: int, records: Sequence[object]) -> bytes:
    body = msgspec.msgpack.encode({"records": records})
    producer = {"producer_id": parts_count + len(records), "producer_epoch": 0, "base_sequence": 0}
    parts = [{"partition_id": partition, "body": body, "producer": producer} for partition in range(parts_count)]
    return msgspec.msgpack.encode({"parts": parts})


def _hard_bundles() -> Iterator[HttpCase]:
    path = f"{C}/topics/{WIDE}/records:bundle"
    for name, parts_count, records in (
        ("500 parts of 100 records", 500, [{"value": b"x" * 300}] * 100),
        ("500 parts of 396 headers", 500, [{"headers": [{"name": "h"}] * 99}] * 4),
        ("too many records", 500, [{}] * 10_000),
        ("too many parts", 150_000, []),
    ):
        body = partial(_bundle, parts_count, records)
        yield HttpCase(f"POST records:bundle: {name}", "POST", path, body, {"Content-Type": "application/msgpack"})


def _hard_bodies() -> Iterator[HttpCase]:
    value = b'{"value":{"type":"JSON","data":%b}}'
    n = BODY_BYTES
    as_gzip = {"Content-Encoding": "gzip"}
    batch = bytes(build_batch([(None, b"", (), 0)]))
    lines = {"Content-Type": "application/x-ndjson"}
    packed = {"Content-Type": "application/msgpack"}
    batches = {"Content-Type": "application/vnd.kafka.recordbatch"}
    bodies: list[tuple[str, Callable[[], bytes], Mapping[str, str]]] = [
        ("50,000 documents", lambda: value % (b'"%b"' % (b"x" * 280)) * 50_000, {}),
        ("too many documents", lambda: b"{}" * (n // 2), {}),
        ("deep nesting", lambda: value % (b"[" * (n // 2) + b"]" * (n // 2)), {}),
        ("long numbers", lambda: value % (b"[%b1]" % ((b"7" * 1000 + b",") * (n // 1001))), {}),
        ("a repeated field", lambda: b"{%b}" % b",".join([b'"key":null'] * (n // 11)), {}),
        ("gzip members", lambda: gzip.compress(b"") * (n // 200), as_gzip),
        ("gzip of white space", lambda: gzip.compress(b" " * n + b"{}"), as_gzip),
        ("50,000 lines", lambda: b'"%b"\n' % (b"x" * 300) * 50_000, lines),
        ("too many lines", lambda: b"1\n" * (n // 2), lines),
        ("too many values in a line", lambda: b"1 " * (n // 2), lines),
        ("50,000 packed records", lambda: msgspec.msgpack.encode({"records": [{"value": "x" * 300}] * 50_000}), packed),
        ("too many packed records", lambda: b"\x81\xa7records\xdd" + n.to_bytes(4) + b"\x80" * n, packed),
        ("2,000 packed records of 99 headers", partial(_with_headers, msgspec.msgpack.encode, 2_000, 99), packed),
        ("2,000 batches", lambda: batch * 2_000, batches),
        ("too many batches", lambda: batch * (n // len(batch)), batches),
    ]
    path = f"{C}/topics/n0/partitions/0/records"
    for name, body, headers in bodies:
        yield HttpCase(f"POST records: {name}", "POST", path, body, headers)
    for records_count, headers_count in ((2_000, 99), (50_000, 3)):
        body = partial(_with_headers, msgspec.json.encode, records_count, headers_count)
        yield HttpCase(
            f"POST /topics: {records_count:,} records of {headers_count} headers", "POST", "/topics/n0", body
        )
    tiny = partial(build_batch, [(None, b"", (), 0)] * 100_000)
    path = f"{C}/topics/n1/partitions/0/records"
    yield HttpCase("POST records: 100,000 in a batch", "POST", path, lambda: bytes(tiny()), batches)
    yield HttpCase("GET records: from the middle of that batch", "GET", f"{path}?offset=50000")
    for topic, count in (("n2", RUN_HEADERS_MAX - 100), ("n3", 1_000_000)):
        path = f"{C}/topics/{topic}/partitions/0/records"
        name = f"a record of {count:,} headers"
        yield HttpCase(f"POST records: {name}", "POST", path, partial(_batch_of_headers, count), batches)
        yield HttpCase(f"GET records: {name}", "GET", path)
        yield HttpCase(f"GET records: {name}, by time", "GET", f"{path}?timestamp=0")
    wait = f"{C}/topics/{WIDE}/partitions/-/records:consume?timeout=1000"
    yield HttpCase("POST records:consume: a wait for all partitions", "POST", wait, lambda: b"{}")
