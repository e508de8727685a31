"""Parse Avro schemas into types, and into the canonical form that decides whether two schemas are the same.

The canonical form has full names, and has `"string"` for `{"type":"string"}`. Unlike Avro's Parsing Canonical Form, it
keeps defaults, docs and logical types.

The parser accepts a default that does not fit its field's type, because connectors write such schemas. The field then
counts as having no default.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, NoReturn

from schemas.errors import RegistryError, invalid_schema, shorten
from schemas.formats.parsed import quote

if TYPE_CHECKING:
    from collections.abc import Container

PRIMITIVES: Final = ("null", "boolean", "int", "long", "float", "double", "bytes", "string")
NAMED_KINDS: Final = ("record", "error", "enum", "fixed")
_NAME: Final = re.compile(r"[^\W\d]\w*")


@dataclass(eq=False, slots=True)
class AvroType:
    kind: str
    """The name of a primitive type, or one of record, enum, fixed, array, map and union."""
    attributes: dict[str, Any] = field(default_factory=dict)
    name: str = ""
    """The full name of a record, enum or fixed."""
    fields: list[AvroField] = field(default_factory=list)
    parts: list[AvroType] = field(default_factory=list)
    """The branches of a union. For an array or a map, the list has only the type of the items or values."""

    @property
    def label(self) -> str:
        return self.name or self.kind


@dataclass(eq=False, slots=True)
class AvroField:
    name: str
    type: AvroType
    attributes: dict[str, Any]


class AvroParser:
    """Parses the files of a schema one after the other. A file can use the named types of the earlier files."""

    def __init__(self) -> None:
        self.odd_names: list[str] = []
        """The names in the last parsed file that Avro's specification forbids. The parser only collects them."""
        self._named: dict[str, AvroType] = {}
        self._of_this_file: set[str] = set()

    @property
    def names(self) -> Container[str]:
        return self._named.keys()

    def parse_file(self, document: Any) -> tuple[AvroType, Any]:
        """Parse the JSON document of one file, and return its type and its canonical form.

        Raise INVALID_SCHEMA for an invalid file. The parser then forgets all types that this file has defined.
        """
        self._of_this_file = set()
        self.odd_names = []
        before = dict(self._named)
        try:
            return self._parse(document, "", "")
        except RegistryError:
            self._named = before
            raise

    def _parse(self, document: Any, namespace: str, path: str) -> tuple[AvroType, Any]:
        if isinstance(document, str):
            found = AvroType(document) if document in PRIMITIVES else self._find(document, namespace, path)
            return found, found.label
        if isinstance(document, list):
            return self._union(document, namespace, path)
        if not isinstance(document, dict) or not isinstance(kind := document.get("type"), str):
            _refuse(path, f'a type is a name, a list, or an object with a name as its "type", not {quote(document)}')
        if kind in NAMED_KINDS:
            return self._define(document, namespace, path)
        if kind in ("array", "map"):
            key = "items" if kind == "array" else "values"
            if key not in document:
                _refuse(path, f'the {kind} lacks "{key}"')
            inner, canonical = self._parse(document[key], namespace, path)
            return AvroType(kind, document, parts=[inner]), {**document, key: canonical}
        found = AvroType(kind, document) if kind in PRIMITIVES else self._find(kind, namespace, path)
        return found, found.label if len(document) == 1 else {**document, "type": found.label}

    def _find(self, name: str, namespace: str, path: str) -> AvroType:
        found = self._named.get(full_name(name, namespace)) or self._named.get(name)
        if found is None:
            _refuse(path, f"the type {quote(name)} is unknown: define it, or name it as a reference")
        return found

    def _union(self, document: list[Any], namespace: str, path: str) -> tuple[AvroType, Any]:
        parsed = [self._parse(branch, namespace, path) for branch in document]
        labels = {branch.label for branch, _ in parsed}
        if len(labels) < len(parsed) or any(branch.kind == "union" for branch, _ in parsed):
            _refuse(path, "a union must not have a type twice, nor another union")
        return AvroType("union", parts=[branch for branch, _ in parsed]), [canonical for _, canonical in parsed]

    def _define(self, document: dict[str, Any], namespace: str, path: str) -> tuple[AvroType, Any]:
        kind = document["type"]
        own = document.get("namespace")
        if own is not None and not isinstance(own, str):
            _refuse(path, f"a namespace is a text, not {quote(own)}")
        name = full_name(self._name_in(document, path), namespace if own is None else own)
        if name in self._of_this_file or name in PRIMITIVES:
            _refuse(path, f"the type {quote(name)} is defined twice: refer to it by its name the second time")
        self._of_this_file.add(name)
        namespace = name.rpartition(".")[0]
        path = path or name.rpartition(".")[2]
        canonical = {key: value for key, value in document.items() if key != "namespace"} | {"name": name}
        if aliases := _aliases_in(document, path):
            canonical["aliases"] = sorted(full_name(alias, namespace) for alias in aliases)
        # The type is known before its fields are parsed, so that a record can contain itself.
        defined = self._named[name] = AvroType("record" if kind == "error" else kind, canonical, name)
        if kind == "enum":
            self._check_enum(document, path)
        elif kind == "fixed":
            if type(document.get("size")) is not int or document["size"] < 0:
                _refuse(path, 'a fixed needs a "size" of 0 or more')
        else:
            canonical["fields"] = self._fields(defined, document.get("fields"), namespace, path)
        return defined, canonical

    def _fields(self, record: AvroType, fields: Any, namespace: str, path: str) -> list[Any]:
        if not isinstance(fields, list) or not all(isinstance(declaration, dict) for declaration in fields):
            _refuse(path, 'a record needs "fields", a list of objects')
        canonical: dict[str, Any] = {}
        for declaration in fields:
            name = self._name_in(declaration, path)
            inner_path = f"{path}.{name}"
            if name in canonical or "type" not in declaration:
                _refuse(inner_path, "the field is there twice" if name in canonical else 'the field lacks "type"')
            _aliases_in(declaration, inner_path)
            inner, inner_canonical = self._parse(declaration["type"], namespace, inner_path)
            record.fields.append(AvroField(name, inner, declaration))
            canonical[name] = {**declaration, "type": inner_canonical}
            if "." in name:
                self.odd_names.append(name)
        return list(canonical.values())

    def _check_enum(self, document: dict[str, Any], path: str) -> None:
        symbols: Any = document.get("symbols")
        if not _are_texts(symbols) or len(set(symbols)) < len(symbols):
            _refuse(path, 'an enum needs "symbols", a list of different texts')
        if document.get("default") not in (None, *symbols):
            _refuse(path, f"the default {quote(document['default'])} is none of the symbols")
        self.odd_names += [symbol for symbol in symbols if not _NAME.fullmatch(symbol)]

    def _name_in(self, document: dict[str, Any], path: str) -> str:
        name = document.get("name")
        if not isinstance(name, str) or not name.rpartition(".")[2]:
            _refuse(path, f'"name" is missing in {quote(document)}')
        if not _NAME.fullmatch(name.rpartition(".")[2]):
            self.odd_names.append(name)
        return name


def full_name(name: str, namespace: str) -> str:
    return name.removeprefix(".") if "." in name or not namespace else f"{namespace}.{name}"


def _aliases_in(document: dict[str, Any], path: str) -> list[str]:
    aliases: list[str] = document.get("aliases", [])
    if not _are_texts(aliases):
        _refuse(path, '"aliases" must be a list of names')
    return aliases


def _are_texts(value: Any) -> bool:
    return isinstance(value, list) and all(isinstance(element, str) for element in value)


def _refuse(path: str, reason: str) -> NoReturn:
    raise invalid_schema(f"{shorten(path)}: {reason}" if path else reason)
