"""A valid request for each route, made from its path and the type of its body."""

import re
from typing import Any, NamedTuple

from msgspec import inspect

from api.http.access.needs import NamedIn
from api.http.routing.route import Route


class Names(NamedTuple):
    """What requests are about."""

    topic: str = "t"
    group: str = "g"
    instance: str = "i"
    transactional_id: str = "x"
    schema_id: str = "1"
    guid: str = "0c6f8c1e-5b0a-4a55-9d5c-7f3a1b2c4d6e"


def name_of(route: Route) -> str:
    return f"{route.method} {route.path}"


def path_of(route: Route, names: Names) -> str:
    """The route's path, with 0 for numbers, and a broker that there is."""
    known = {
        "cluster_id": "-",
        "broker_id": "1",
        "subject": f"{names.topic}-value",
        "version": "latest",
        **names._asdict(),
    }
    return re.sub(r"\{(\w+)\}", lambda part: known.get(part[1], "0"), route.path)


def ref_of(names: Names) -> str:
    return f"{names.topic}:0:0:{'0' * 16}"


def body_of(route: Route, names: Names) -> Any:
    """The smallest body that names the topic; None if the route's needs are not about its body."""
    if any(need.named_in is NamedIn.OFFSETS for need in route.needs):
        consumed = {"topic_name": names.topic, "partition_id": 0, "from": 0, "to": 1}
        offsets = {"consumer_group_id": names.group, "instance_id": names.instance, "partitions": [consumed]}
        return {"atomic": True, "entries": [{"topic_name": names.topic}], "offsets": offsets}
    if route.name == "previewKraftChanges":
        return {"changes": [{"method": "POST", "path": f"/subjects/{names.topic}-value"}]}
    names_topics = any(need.named_in is NamedIn.BODY for need in route.needs)
    return _object(inspect.type_info(route.body), names) if names_topics and route.body is not None else None


def _object(struct: inspect.StructType, names: Names) -> dict[str, Any]:
    fields = [field for field in struct.fields if field.required or field.name == "topics" or _is_choice(field.type)]
    return {field.name: _value(field.name, field.type, names) for field in fields}


def _value(name: str, kind: inspect.Type, names: Names) -> Any:
    match kind:
        case inspect.UnionType():
            return _value(name, kind.types[0], names)
        case inspect.ListType():
            return [_value(name, kind.item_type, names)]
        case inspect.StructType():
            return _object(kind, names)
        case inspect.LiteralType():
            return kind.values[0]
        case inspect.StrType() if name in ("group_id", "key", "seal"):
            return names.group
        case inspect.StrType() if name == "ref":
            return ref_of(names)
        case inspect.StrType() if name == "name":
            return "consumer.session.timeout.ms"
        case inspect.StrType():
            assert name.startswith("topic"), f"what is a valid {name}?"
            return names.topic
        case inspect.IntType():
            return 0
    raise AssertionError(f"what is a valid {name} of type {kind}?")


def _is_choice(kind: inspect.Type) -> bool:
    return isinstance(kind, inspect.UnionType) and isinstance(kind.types[0], inspect.LiteralType)


def may_match_one_path(first: str, second: str) -> bool:
    """Return whether some request fits both paths. A last parameter with the pattern `.+` takes all further parts."""
    shorter, longer = sorted((first.split("/"), second.split("/")), key=len)
    if len(shorter) != len(longer) and not shorter[-1].endswith(":.+}"):
        return False
    return all(_may_be_equal(ours, theirs) for ours, theirs in zip(shorter, longer, strict=False))


def _may_be_equal(ours: str, theirs: str) -> bool:
    """Each is a name, or a parameter that a suffix such as `:alter` may follow."""
    if "{" in ours and "{" in theirs:
        return ours.partition("}")[2].endswith(theirs.partition("}")[2]) or ours.endswith("}")
    pattern, name = (ours, theirs) if "{" in ours else (theirs, ours)
    return name.endswith(pattern.partition("}")[2]) if "{" in pattern else name == pattern
