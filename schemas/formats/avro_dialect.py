"""Rewrite Avro schemas that only Java's parser accepts into the form that Avro's specification demands.

Java also accepts comments, a type that is used before its definition, and a type that is defined twice in the same way.
The registry stores the rewritten text, because it serves that text to clients in other languages, which would refuse
these three things.
"""

import re
from collections.abc import Callable, Container
from typing import Any, Final

from schemas.errors import invalid_schema
from schemas.formats.avro_types import NAMED_KINDS, PRIMITIVES, full_name
from schemas.formats.parsed import quote

_STRING_OR_COMMENT: Final = re.compile(r'("(?:[^"\\]|\\.)*+")|//[^\r\n]*|/\*.*?\*/', re.DOTALL)
_NOT_COMPARED: Final = ("name", "namespace", "doc", "aliases")
"""The attributes in which two definitions of one type may differ. The values of the first definition are used."""


def without_comments(text: str) -> str:
    """Replace comments by spaces, so that an error in the JSON is still reported with its line and column."""
    return _STRING_OR_COMMENT.sub(lambda match: match[1] or re.sub(r"[^\n]", " ", match[0]), text)


def in_order_of_use(document: Any, referenced: Container[str]) -> Any:
    """Return the schema with each named type defined exactly once, where it is first used.

    `referenced` has the names of the types that other files define. An invalid type is left as it is, so that the
    parser refuses it.
    """
    definitions = _Definitions(referenced)
    definitions.collect(document, "")
    return definitions.rewrite(document, "")


class _Definitions:
    def __init__(self, referenced: Container[str]) -> None:
        self._referenced = referenced
        self._first: dict[str, tuple[dict[str, Any], Any]] = {}
        """The first definition of each named type, with its outline (see `collect`), by the type's full name."""
        self._written: set[str] = set()

    def collect(self, document: Any, namespace: str) -> Any:
        """Record the definitions of all named types inside `document`, and return the outline of `document`.

        An outline is a type in which each named type is replaced by its full name. Outlines show whether two
        definitions of one name agree. Raise INVALID_SCHEMA if they do not.
        """
        if (used := _used_name(document)) is not None:
            return full_name(used, namespace)
        if (name := _defined_name(document, namespace)) is None:
            outline = _with_inner_types(document, lambda inner: self.collect(inner, namespace))
            return {"type": outline} if outline in PRIMITIVES else outline
        outline = _with_inner_types(document, lambda inner: self.collect(inner, name.rpartition(".")[0]))
        outline = {key: value for key, value in outline.items() if key not in _NOT_COMPARED}
        if isinstance(fields := outline.get("fields"), list):
            outline["fields"] = [_outline_of_field(field) for field in fields]
        if self._first.setdefault(name, (document, outline))[1] != outline:
            raise invalid_schema(f"the type {quote(name)} is defined twice, in different ways: rename one of the two")
        return name

    def rewrite(self, document: Any, namespace: str) -> Any:
        """Return `document` with a definition at the first occurrence of each named type, and a name at later ones."""
        if (used := _used_name(document)) is not None:
            name = full_name(used, namespace)
            is_known = any(known in self._written or known in self._referenced for known in (name, used))
            return document if is_known or name not in self._first else self._define(name, namespace)
        if (defined := _defined_name(document, namespace)) is None:
            return _with_inner_types(document, lambda inner: self.rewrite(inner, namespace))
        if defined not in self._written:
            return self._define(defined, namespace)
        # Without a point before it, the name of a type that has no namespace could mean a type of this namespace.
        return f".{defined}" if namespace and f"{namespace}.{defined}" in self._first else defined

    def _define(self, name: str, around: str) -> Any:
        """Return the definition of the type `name`, to be inserted where the enclosing namespace is `around`."""
        self._written.add(name)
        document = self._first[name][0]
        namespace = name.rpartition(".")[0]
        if _defined_name(document, around) != name:
            document = document | {"namespace": namespace}
        return _with_inner_types(document, lambda inner: self.rewrite(inner, namespace))


def _used_name(document: Any) -> str | None:
    """Return the name if `document` only refers to a named type, and None for any other type."""
    name = document.get("type") if isinstance(document, dict) else document
    is_keyword = name in PRIMITIVES or (isinstance(document, dict) and name in (*NAMED_KINDS, "array", "map"))
    return name if isinstance(name, str) and not is_keyword else None


def _defined_name(document: Any, namespace: str) -> str | None:
    """Return the full name of the record, enum or fixed that `document` defines, or None for any other type."""
    if isinstance(document, dict) and document.get("type") in NAMED_KINDS and isinstance(document.get("name"), str):
        own = document.get("namespace")
        return full_name(document["name"], own if isinstance(own, str) else namespace)
    return None


def _with_inner_types(document: Any, change: Callable[[Any], Any]) -> Any:
    """Return a copy of a type, with `change` applied to the types of its branches, items, values or fields."""
    match document:
        case list():
            return [change(branch) for branch in document]
        case {"type": "array", "items": items}:
            return document | {"items": change(items)}
        case {"type": "map", "values": values}:
            return document | {"values": change(values)}
        case {"type": "record" | "error", "fields": list(fields)}:
            changed = [
                field | {"type": change(field["type"])} if isinstance(field, dict) and "type" in field else field
                for field in fields
            ]
            return document | {"fields": changed}
    return document


def _outline_of_field(field: Any) -> Any:
    if not isinstance(field, dict):
        return field
    return field | {"doc": None, "aliases": None, "order": str(field.get("order", "ascending")).lower()}
