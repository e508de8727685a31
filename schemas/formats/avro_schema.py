"""The `ParsedSchema` for Avro, which is made from a schema and all schemas that it refers to."""

import json
from functools import cached_property
from typing import Any, Self

import msgspec

from schemas.errors import RegistryError, invalid_schema
from schemas.formats.avro_dialect import in_order_of_use, without_comments
from schemas.formats.avro_normal_form import normal_form
from schemas.formats.avro_payloads import AvroPayloads
from schemas.formats.avro_plain_writer import PlainWriter
from schemas.formats.avro_types import AvroParser
from schemas.formats.avro_units import changed_units
from schemas.formats.avro_value_types import avro_value_types
from schemas.formats.avro_values import JsonConverter, column_to_json, to_json
from schemas.formats.parsed import (
    ParsedSchema,
    canonical_json,
    parse_json,
    parse_value,
    quote,
)
from schemas.model import Definition
from schemas.value_types import SchemaTypes


class AvroSchema(ParsedSchema):
    def __init__(self, definition: Definition) -> None:
        parser = AvroParser()
        for file in definition.files:
            self.text = file.text
            try:
                self._type, canonical = parser.parse_file(parse_json(self.text, file.name))
            except RegistryError:
                # The text may be in Java's dialect. It is rewritten only after the parser has refused it, so that a
                # valid text and its fingerprint never change.
                document = in_order_of_use(parse_json(without_comments(file.text), file.name), parser.names)
                self.text = json.dumps(document, separators=(",", ":"))
                self._type, canonical = parser.parse_file(parse_json(self.text, file.name))
        self._odd_names = parser.odd_names
        self.canonical = canonical_json(canonical)

    def check_new(self) -> None:
        if self._odd_names:
            raise invalid_schema(f"{quote(self._odd_names[0])} is no name: use letters, _, and digits after the first")

    def normal_form(self) -> bytes:
        return normal_form(self._type)

    def problems_reading(self, writer: Self) -> list[str]:
        from schemas.formats.avro_compatibility import problems_between  # noqa: PLC0415 - only registrations need it

        return problems_between(self._library_schema, writer._library_schema) + changed_units(self._type, writer._type)

    @cached_property
    def _library_schema(self) -> Any:
        from schemas.formats.avro_compatibility import library_schema  # noqa: PLC0415 - as above

        return library_schema(self._type)

    @cached_property
    def _payloads(self) -> AvroPayloads:
        return AvroPayloads(self._type)

    @cached_property
    def _converters(self) -> dict[bool, JsonConverter]:
        """The converters for the two JSON forms, with the value of `is_v2` as the key."""
        return {is_v2: JsonConverter(self._payloads.names, is_v2=is_v2) for is_v2 in (False, True)}

    @cached_property
    def _plain_writers(self) -> dict[bool, PlainWriter]:
        return {is_v2: PlainWriter(self._type, is_v2=is_v2) for is_v2 in (False, True)}

    def value_types(self) -> SchemaTypes:
        return avro_value_types(self._type, self._converters[False])

    def encode(self, document: bytes, *, is_v2: bool) -> bytes:
        value = parse_value(document, is_exact=True)
        if self._type.kind == "bytes":
            return bytes(self._converters[is_v2].convert(self._type, value))
        if (payload := self._plain_writers[is_v2].write(value)) is not None:
            return payload
        return self._payloads.write(self._converters[is_v2].convert(self._type, value))

    def decode(self, payload: bytes, *, is_v2: bool) -> bytes:
        return msgspec.json.encode(self._read(payload, is_v2=is_v2))

    def decode_together(self, payloads: list[bytes], *, is_v2: bool) -> list[bytes] | None:
        if self._type.kind == "bytes" or not (values := self._payloads.read_together(payloads)):
            return None
        return list(map(msgspec.json.encode, column_to_json(self._type, values, self._converters[is_v2])))

    def validate(self, payload: bytes) -> None:
        self._read(payload, is_v2=True)

    def _read(self, payload: bytes, *, is_v2: bool) -> Any:
        """Decode a payload, and return its value in the form for JSON. Raise MismatchError if it does not fit."""
        # If the whole schema is `bytes`, serializers write the bytes without their length.
        value = payload if self._type.kind == "bytes" else self._payloads.read(payload)
        return to_json(self._type, value, self._converters[is_v2])
