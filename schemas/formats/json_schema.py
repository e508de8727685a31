"""A JSON Schema: its payloads are JSON, which jsonschema-rs validates.

Patterns are matched in linear time. A schema whose patterns look ahead or back can be registered, and its records can
be read, but nothing can be validated with it.
"""

from functools import cached_property
from typing import Any, Final, Self

import jsonschema_rs

from schemas.errors import MismatchError, invalid_schema, shorten
from schemas.formats.json_compatibility import problems_between
from schemas.formats.json_documents import BASE, JsonDocuments
from schemas.formats.json_shapes import Shapes
from schemas.formats.parsed import ParsedSchema, canonical_json, parse_value, with_whole_numbers
from schemas.model import Definition

_VALIDATORS: Final = {
    4: jsonschema_rs.Draft4Validator,
    6: jsonschema_rs.Draft6Validator,
    7: jsonschema_rs.Draft7Validator,
    2019: jsonschema_rs.Draft201909Validator,
    2020: jsonschema_rs.Draft202012Validator,
}
_LINE_BREAKS_AS_SPACES: Final = bytes.maketrans(b"\r\n", b"  ")


class JsonSchema(ParsedSchema):
    def __init__(self, definition: Definition) -> None:
        self._documents = JsonDocuments(definition)
        self._shapes = Shapes(self._documents)
        self.canonical = canonical_json(self._documents.root)
        self.text = definition.files[-1].text

    def check_new(self) -> None:
        self._shapes.of(self._documents.root)
        try:
            self._build(None)
        except jsonschema_rs.ValidationError as error:
            place = "".join(f"/{step}" for step in error.instance_path)
            raise invalid_schema(f"#{shorten(place)}: {_reason(error.message)}") from None
        except (ValueError, jsonschema_rs.ReferencingError) as error:
            raise invalid_schema(_reason(str(error))) from None

    def normal_form(self) -> bytes:
        return canonical_json(with_whole_numbers(self._documents.root))

    def problems_reading(self, writer: Self) -> list[str]:
        return problems_between(self._shapes.of(self._documents.root), writer._shapes.of(writer._documents.root))

    def _build(self, patterns: jsonschema_rs.RegexOptions | None) -> Any:
        documents = self._documents
        return _VALIDATORS[documents.draft](
            _without_dialect(documents.root),
            retriever=lambda address: _without_dialect(documents.document_at(address)),
            base_uri=BASE,
            pattern_options=patterns,
        )

    @cached_property
    def _validator(self) -> Any:
        """Or the reason why there is none."""
        try:
            return self._build(jsonschema_rs.RegexOptions())
        except (ValueError, jsonschema_rs.ReferencingError) as error:
            reason = _reason(str(error).partition("\n")[0])
            return f"nothing can be validated with this schema (patterns must not look ahead or back): {reason}"

    def encode(self, document: bytes, *, is_v2: bool) -> bytes:  # noqa: ARG002 - v2 has the same JSON
        self.validate(document)
        return document

    def decode(self, payload: bytes, *, is_v2: bool) -> bytes:  # noqa: ARG002 - as above
        parse_value(payload)
        return payload.translate(_LINE_BREAKS_AS_SPACES)

    def validate(self, payload: bytes) -> None:
        if isinstance(self._validator, str):
            raise MismatchError(self._validator)
        try:
            self._validator.validate(parse_value(payload))
        except jsonschema_rs.ValidationError as error:
            raise MismatchError(shorten(error.message), *reversed(error.instance_path)) from None


def _without_dialect(document: Any) -> Any:
    """The library would try to fetch a `$schema` that it does not know."""
    return (
        {key: value for key, value in document.items() if key != "$schema"} if isinstance(document, dict) else document
    )


def _reason(message: str) -> str:
    return shorten(message.replace(BASE, ""), 400)
