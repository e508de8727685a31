"""The documents of a JSON Schema and of its references, and the resolution of each `$ref` in them.

Invariant: a `$ref` is looked up only in the schema and its references, never over the network or in a file.
"""

import re
from collections.abc import Callable
from typing import Any, Final
from urllib.parse import unquote, urldefrag, urljoin

from schemas.errors import invalid_schema
from schemas.formats.parsed import parse_json, quote
from schemas.model import Definition

BASE: Final = "https://schema.invalid/"
"""The base address of a schema that has no `$id`."""
_DRAFT: Final = re.compile(r"https?://json-schema\.org/(?:draft-0([467])|draft/(2019|2020)-\d\d)/schema#?")
_NOT_SCHEMAS: Final = frozenset({"const", "default", "enum", "examples"})
"""The keywords whose values are data. A `$id` or `pattern` inside such a value is not a keyword."""
_SCHEMAS_BY_NAME: Final = frozenset({"properties", "patternProperties", "definitions", "$defs", "dependentSchemas"})


def draft_of(document: Any) -> int:
    """Return the draft of JSON Schema that a document uses: 4, 6, 7, 2019 or 2020.

    Without a known `$schema` the draft is 7, as in Confluent's registry.
    """
    found = _DRAFT.fullmatch(str(document.get("$schema"))) if isinstance(document, dict) else None
    return 7 if found is None else int(found[1] or found[2])


class JsonDocuments:
    def __init__(self, definition: Definition) -> None:
        self._named = {file.name: parse_json(file.text, file.name) for file in definition.files}
        self.root = self._named.pop("")
        self.draft = draft_of(self.root)
        if not isinstance(self.root, dict | bool):
            raise invalid_schema(f"a JSON Schema is an object, true or false, not {quote(self.root)}")
        self._by_address: dict[str, Any] = {BASE: self.root}
        self._bases: dict[int, str] = {}
        """The base address of each schema object, against which its `$ref` is resolved. The key is the `id()`."""
        self._index(self.root, BASE)
        for name, document in self._named.items():
            address = _join(self._bases.get(id(self.root), BASE), name)
            self._by_address.setdefault(address, document)
            self._index(document, address)

    def _index(self, schema: Any, base: str) -> None:
        """Record the base address of `schema` and of all schemas in it, and the addresses of their ids and anchors."""
        if isinstance(schema, list):
            for element in schema:
                self._index(element, base)
        if not isinstance(schema, dict):
            return
        if isinstance(own := schema.get("$id", schema.get("id") if self.draft == 4 else None), str):
            address = _join(base, own)
            self._by_address.setdefault(address.removesuffix("#"), schema)
            base = urldefrag(address).url
        for key in ("$anchor", "$dynamicAnchor"):
            if isinstance(anchor := schema.get(key), str):
                self._by_address.setdefault(f"{base}#{anchor}", schema)
        self._bases[id(schema)] = base
        for key, inner in schema.items():
            if key not in _NOT_SCHEMAS:
                self._index(
                    list(inner.values()) if key in _SCHEMAS_BY_NAME and isinstance(inner, dict) else inner, base
                )

    def document_at(self, address: str) -> Any:
        """Return the schema or the reference that has this address. Raise LookupError if there is none.

        A reference with a relative name matches every address that ends with that name, whatever the base is.
        """
        if address in self._by_address:
            return self._by_address[address]
        for name in sorted(self._named, key=len, reverse=True):
            if address == name or address.endswith("/" + re.sub(r"^(\.{0,2}/)+", "", name)):
                return self._named[name]
        raise LookupError("it is none of the schema's references")

    def target_of(self, schema: dict[str, Any]) -> Any:
        """Return the schema to which the `$ref` of `schema` points. Raise INVALID_SCHEMA if there is none."""
        reference = str(schema["$ref"])
        address = _join(self._bases.get(id(schema), BASE), reference)
        base, fragment = urldefrag(address)
        try:
            found = self.document_at(base)
            if fragment and not fragment.startswith("/"):
                return self._by_address[f"{self._bases[id(found)]}#{fragment}"]
            for step in unquote(fragment).split("/")[1:]:
                found = found[int(step) if isinstance(found, list) else step.replace("~1", "/").replace("~0", "~")]
        except (LookupError, TypeError, ValueError):
            raise invalid_schema(f"$ref {quote(reference)} is neither in the schema nor in its references") from None
        return found


def with_patterns(schema: Any, change: Callable[[str], str]) -> Any:
    """Return a copy of a schema, with `change` applied to each `pattern` and to each key of `patternProperties`."""
    if isinstance(schema, list):
        return [with_patterns(member, change) for member in schema]
    if not isinstance(schema, dict):
        return schema
    copy: dict[str, Any] = {}
    for key, inner in schema.items():
        if key == "pattern" and isinstance(inner, str):
            copy[key] = change(inner)
        elif key in _SCHEMAS_BY_NAME and isinstance(inner, dict):
            copy[key] = {}
            for name, member in inner.items():
                changed = change(name) if key == "patternProperties" else name
                while changed in copy[key]:  # two patterns have become the same, and both must still apply
                    changed += "(?:)"
                copy[key][changed] = with_patterns(member, change)
        else:
            copy[key] = inner if key in _NOT_SCHEMAS else with_patterns(inner, change)
    return copy


def _join(base: str, reference: str) -> str:
    """Resolve `reference` against `base` as `urljoin` does, but also add a fragment to a base like `urn:example`."""
    try:
        return base + reference if reference.startswith("#") else urljoin(base, reference)
    except ValueError:
        raise invalid_schema(f"{quote(reference)} is not an address") from None
