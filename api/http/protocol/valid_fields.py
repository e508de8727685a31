"""Finds the fields that are valid at a location in a request's body, for the error about an unknown field."""

import re
from collections.abc import Iterator
from functools import cache
from typing import Any, Final

from msgspec import inspect

_STEP: Final = re.compile(r"\[[^\]]*\]|[^.\[]+")
"""Matches one step of a path in msgspec's errors: an index such as `[0]`, `[...]` for a map's value, or a name."""
_type_info: Final = cache(inspect.type_info)


def valid_fields(body_type: Any, path: str) -> list[str]:
    """Return the JSON names of the fields of the object at `path`, such as `entries[0].value`, in a `body_type`."""
    names: list[str] = []
    for struct in _structs_at(_type_info(body_type), _STEP.findall(path)):
        names += [struct.tag_field] if struct.tag_field else []
        names += [field.encode_name for field in struct.fields]
    return list(dict.fromkeys(names))


def _structs_at(kind: inspect.Type, steps: list[str]) -> Iterator[inspect.StructType]:
    """Yield the structs to which the steps lead from `kind`. A union can lead to several."""
    match kind:
        case inspect.Metadata():
            yield from _structs_at(kind.type, steps)
        case inspect.UnionType():
            for member in kind.types:
                yield from _structs_at(member, steps)
        case inspect.CollectionType(item_type=item) | inspect.DictType(value_type=item) if steps:
            yield from _structs_at(item, steps[1:])
        case inspect.StructType() if not steps:
            yield kind
        case inspect.StructType():
            for field in kind.fields:
                if field.encode_name == steps[0]:
                    yield from _structs_at(field.type, steps[1:])
