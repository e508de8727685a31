"""Asks a node for the types of a schema. The command parses no schema itself."""

import msgspec

from cli.client.http_client import HttpClient
from schemas.eight_bytes import Verdict
from schemas.framing import SchemaKey
from schemas.value_types import SchemaTypes


def fetch_types(client: HttpClient, topic: str, schema: SchemaKey) -> SchemaTypes:
    """Return the types of a schema that records of `topic` use. Raise RequestFailure, with 404 for an unknown id."""
    return msgspec.convert(client.api.get_record_schema_types(topic, str(schema)), SchemaTypes)


def fetch_verdict(client: HttpClient, topic: str, part: str, schema_id: int) -> Verdict:
    """Return what a "key" or "value" of `topic` is if its eight bytes begin like this id. Raise RequestFailure."""
    return client.api.get_record_schema(topic, schema_id, eight_bytes="key" if part == "key" else "value")[
        "eight_bytes"
    ]


def schema_type_of(types: SchemaTypes) -> str:
    """Return `AVRO`, `PROTOBUF` or `JSON`."""
    if types.messages:
        return "PROTOBUF"
    return "AVRO" if types.types[types.root].stored else "JSON"
