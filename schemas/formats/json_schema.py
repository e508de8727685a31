"""The `ParsedSchema` for JSON Schema. Its payloads are JSON, which the library jsonschema-rs validates.

Patterns are matched in linear time where that is possible. Patterns that look ahead or behind, or use Java's syntax,
are translated for an engine that backtracks. The worker process's limit of CPU time bounds such a match.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import cache, cached_property
from typing import Any, Final, Self

import jsonschema_rs
import msgspec

from schemas.errors import MismatchError, RegistryError, invalid_schema, shorten
from schemas.formats.json_compatibility import problems_between
from schemas.formats.json_documents import BASE, JsonDocuments, with_patterns
from schemas.formats.json_patterns import translate
from schemas.formats.json_shapes import Shapes
from schemas.formats.json_value_types import JsonTypes
from schemas.formats.parsed import ParsedSchema, canonical_json, parse_value, quote, with_whole_numbers
from schemas.model import Definition
from schemas.value_types import SchemaTypes

_VALIDATORS: Final = {
    4: jsonschema_rs.Draft4Validator,
    6: jsonschema_rs.Draft6Validator,
    7: jsonschema_rs.Draft7Validator,
    2019: jsonschema_rs.Draft201909Validator,
    2020: jsonschema_rs.Draft202012Validator,
}
_LINEAR: Final = jsonschema_rs.RegexOptions()
_BACKTRACKING: Final = jsonschema_rs.FancyRegexOptions(backtrack_limit=2**31, size_limit=128 * 1024 * 1024)
"""The options of the backtracking engine, with a limit of steps so high that the worker's time runs out first.

If the library reached its own limit, it would report a matching text as a mismatch.
"""
_BUILD_ERRORS: Final = (ValueError, jsonschema_rs.ReferencingError)
_LINE_BREAKS_AS_SPACES: Final = bytes.maketrans(b"\r\n", b"  ")


class JsonSchema(ParsedSchema):
    def __init__(self, definition: Definition) -> None:
        self._documents = JsonDocuments(definition)
        self._shapes = Shapes(self._documents)
        self._originals: dict[str, str] = {}
        """The original pattern for each translated pattern, so that error messages can quote the original."""
        self.canonical = canonical_json(self._documents.root)
        self.text = definition.files[-1].text

    def check_new(self) -> None:
        self._shapes.of(self._documents.root)
        self._new_validator()

    def normal_form(self) -> bytes:
        return canonical_json(with_whole_numbers(self._documents.root))

    def problems_reading(self, writer: Self) -> list[str]:
        return problems_between(self._shapes.of(self._documents.root), writer._shapes.of(writer._documents.root))

    def value_types(self) -> SchemaTypes:
        return JsonTypes().of(self._shapes.of(self._documents.root))

    def _new_validator(self) -> Any:
        """Build the library's validator for this schema. Raise RegistryError if the schema is invalid.

        The patterns are translated only if the library refuses the schema as it is.
        """
        with suppress(*_BUILD_ERRORS):
            return self._build(lambda document: document)
        translated = cache(self._translate)
        try:
            # The library checks a schema against the meta-schema, which allows only JavaScript's patterns. So it
            # first checks a copy in which the patterns that need translation are empty. Then it gets the translated
            # schema through a `$ref`, whose target it does not check.
            self._build(lambda document: with_patterns(document, lambda own: own if translated(own) == own else ""))
            return self._build(lambda document: with_patterns(document, translated), is_translated=True)
        except jsonschema_rs.ValidationError as error:
            path = "".join(f"/{step}" for step in error.instance_path)
            raise invalid_schema(f"#{shorten(path)}: {_reason(error.message)}") from None
        except _BUILD_ERRORS as error:
            raise invalid_schema(_reason(str(error))) from None

    def _translate(self, pattern: str) -> str:
        """Return the pattern unchanged if the linear engine accepts it, and otherwise its translation."""
        validator = _VALIDATORS[self._documents.draft]
        with suppress(*_BUILD_ERRORS):
            validator({"pattern": pattern}, pattern_options=_LINEAR)
            return pattern
        translation = f"(?:){translate(pattern)}"  # the empty group makes it differ from the pattern in any case
        try:
            jsonschema_rs.Draft202012Validator({"pattern": translation}, pattern_options=_BACKTRACKING)
        except _BUILD_ERRORS:
            raise invalid_schema(f"the pattern {quote(pattern)} is not a regular expression, or is too large") from None
        self._originals[translation] = pattern
        return translation

    def _build(self, change: Callable[[Any], Any], *, is_translated: bool = False) -> Any:
        documents = self._documents

        def retrieve(address: str) -> Any:
            return change(_without_dialect(documents.document_at(address)))

        return _VALIDATORS[documents.draft](
            {"$ref": BASE} if is_translated else change(_without_dialect(documents.root)),
            retriever=retrieve,
            base_uri=f"{BASE}translated" if is_translated else BASE,
            pattern_options=_BACKTRACKING if is_translated else _LINEAR,
        )

    @cached_property
    def _validator(self) -> Any:
        """The library's validator, or an error message if the schema is invalid.

        A stored schema can be invalid, because an import keeps such schemas.
        """
        try:
            return self._new_validator()
        except RegistryError as error:
            return f"nothing can be validated with this schema. {error.message}"

    def encode(self, document: bytes, *, is_v2: bool) -> bytes:  # noqa: ARG002 - v2 has the same JSON
        self.validate(document)
        return document

    def decode(self, payload: bytes, *, is_v2: bool) -> bytes:  # noqa: ARG002 - as above
        parse_value(payload)
        # Valid JSON has line breaks only between its tokens, so spaces in their place do not change the value.
        return payload.translate(_LINE_BREAKS_AS_SPACES)

    def decode_together(self, payloads: list[bytes], *, is_v2: bool) -> list[bytes] | None:  # noqa: ARG002 - as above
        list(map(msgspec.json.decode, payloads))  # it refuses all that `parse_value` refuses, and a little more
        joined = b"".join(payloads)
        has_breaks = b"\n" in joined or b"\r" in joined
        return [payload.translate(_LINE_BREAKS_AS_SPACES) for payload in payloads] if has_breaks else payloads

    def validate(self, payload: bytes) -> None:
        if isinstance(self._validator, str):
            raise MismatchError(self._validator)
        try:
            self._validator.validate(parse_value(payload))
        except jsonschema_rs.ValidationError as error:
            message = error.message
            for translation, pattern in self._originals.items():
                message = message.replace(f'"{translation}"', f'"{pattern}"')
            raise MismatchError(shorten(message), *reversed(error.instance_path)) from None


def _without_dialect(document: Any) -> Any:
    """Return the document without `$schema`, because the library would try to fetch an unknown `$schema`."""
    return (
        {key: value for key, value in document.items() if key != "$schema"} if isinstance(document, dict) else document
    )


def _reason(message: str) -> str:
    return shorten(message.replace(BASE, ""), 400)
