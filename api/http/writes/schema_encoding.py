"""Encodes keys and values that a client sends as JSON with their schemas, in the node's worker process.

A refusal has one of the node's error codes, like every error of a produce request. The registry's own code is in
`schema_error_code`.
"""

from collections.abc import Sequence
from typing import Any, Final, Literal, NamedTuple

import msgspec
from msgspec import UNSET

from api.http.access.needs import REGISTER_SCHEMA
from api.http.access.rights import client_rights
from api.http.protocol import json_guard
from api.http.protocol.errors import SERIALIZATION, ApiError, bad_request, from_refusal
from api.http.protocol.in_flight import request_bytes
from api.http.reads.record_rendering import DATA_TYPES, SchemaDataType
from api.http.schemas.schema_rights import check_schema, check_version
from api.http.schemas.subjects import register_audited
from api.http.writes.records_v3 import Data, EncodedData, ProduceResponseData, SchemaData
from broker.errors import OutcomeUnknownError
from broker.schemas.calls import KnownSchema, RegisterSchema
from broker.schemas.client import SchemaClient
from broker.schemas.jobs import Compare
from broker.steps import Pace
from schemas.decisions import check_source
from schemas.errors import Code, RegistryError, invalid_schema
from schemas.framing import prefix_of
from schemas.model import LATEST, Level, SchemaSource
from schemas.registry import schema_not_found
from schemas.subjects import subject_named, subject_of, topic_of
from wire.errors import RefusedError
from wire.record_batch import RecordFields

SCHEMAS_MAX: Final = 100
"""The most different `SchemaChoice` values that one request may have."""
OLDER_VERSIONS_MAX: Final = 50
"""How far below the latest version `compatible` looks. An invalid value is tried with each of these versions."""
_NULL: Final = b"null"
_SCHEMA_TYPES: Final = {data_type: schema_type for schema_type, data_type in DATA_TYPES.items()}
_plain_data: Final[msgspec.json.Decoder[Data]] = msgspec.json.Decoder(Data)


class SchemaChoice(NamedTuple):
    """What a client has said about the schema of a key or value.

    If it has said nothing, the latest schema of the topic's subject is used.
    """

    topic: str
    is_key: bool
    data_type: SchemaDataType | None = None
    schema_id: int | None = None
    subject: str | None = None
    version: int | Literal["compatible"] | None = None
    text: str | None = None

    @property
    def part(self) -> str:
        return "key" if self.is_key else "value"


class Chosen(NamedTuple):
    """The schema that was found for a `SchemaChoice`. `subject` and `version` are None if it was named by its id."""

    known: KnownSchema
    subject: str | None
    version: int | None


def serialization_error(message: str, code: Code | None = None) -> ApiError:
    return ApiError(422, SERIALIZATION, message, details={} if code is None else {"schema_error_code": code.value})


async def choose_schema(client: SchemaClient, choice: SchemaChoice) -> Chosen:
    """Find the schema that `choice` names, or register it if the client has sent its text. Raises ApiError."""
    if (choice.schema_id is not None) + (choice.version is not None) + (choice.text is not None) > 1:
        raise bad_request(
            f"the {choice.part} may have one of schema_id, schema_version and schema: leave out the others"
        )
    try:
        chosen = await _find(client, choice)
    except RegistryError as error:
        # The client has said nothing about a schema and the topic has none, so the error names both ways to fix it.
        if choice[2:] == SchemaChoice(*choice[:2])[2:] and error.code is Code.SUBJECT_NOT_FOUND:
            subject = subject_of(choice.topic, is_key=choice.is_key)
            raise bad_request(
                f"{choice.part}.type is missing: name BINARY, JSON or STRING, or register a schema for {subject!r}"
            ) from None
        raise serialization_error(f"the schema of the {choice.part}: {error.message}", error.code) from None
    except (RefusedError, OutcomeUnknownError) as error:
        # Even if a registration's outcome is unknown, no record was written, so this counts as a refusal.
        raise from_refusal(RefusedError(error.code, error.message)) from None
    found_type = DATA_TYPES[chosen.known.schema.source.schema_type]
    if choice.data_type not in (None, found_type):
        raise serialization_error(
            f"the schema of the {choice.part} is of the type {found_type}, not {choice.data_type}"
        )
    return chosen


async def _find(client: SchemaClient, choice: SchemaChoice) -> Chosen:
    usual = subject_of(choice.topic, is_key=choice.is_key)
    subject = usual if choice.subject is None else subject_named(choice.subject)
    if choice.schema_id is not None:
        if (known := await client.find(choice.schema_id)) is None:
            raise schema_not_found(choice.schema_id)
        if not client.is_foreign:
            await check_schema(client, known, likely=subject)
        return Chosen(known, None, None)
    version = choice.version if isinstance(choice.version, int) else LATEST
    if choice.text is not None:
        if choice.data_type is None:
            raise invalid_schema("with schema, type must be AVRO, JSONSCHEMA or PROTOBUF")
        source = SchemaSource(schema_type=_SCHEMA_TYPES[choice.data_type], text=choice.text)
        check_source(source)
        client_rights().require(REGISTER_SCHEMA[0], topic_of(subject))
        version = (await register_audited(client, RegisterSchema(subject, source))).version.version
    elif not client.is_foreign:
        await check_version(client, subject, version)
    known, version = await client.find_version(subject, version)
    return Chosen(known, subject, version)


async def encode_documents(
    client: SchemaClient, known: KnownSchema, documents: Sequence[bytes], *, is_v2: bool = False
) -> list[bytes | str]:
    """Encode JSON documents with a schema. Return for each its bytes, or a text that says why it does not fit.

    The bytes begin with the prefix that has the schema's id.
    """
    prefix = prefix_of(known.schema.schema_id)
    results = list[bytes | str]()
    while len(results) < len(documents):
        try:
            some = await client.converter.convert(
                "encode", known.definition, documents[len(results) :], is_v2=is_v2, bytes_max=1 << 22
            )
        except RefusedError as refused:
            raise from_refusal(refused) from None
        # The results count as bytes in flight, because a schema's defaults can make them far larger than the JSON.
        request_bytes().reserve_body(sum(map(len, some)))
        results += [result if isinstance(result, str) else prefix + result for result in some]
    return results


async def encode_as_chosen(
    client: SchemaClient, choice: SchemaChoice, chosen: Chosen, documents: Sequence[bytes]
) -> list[tuple[Chosen, bytes | str]]:
    """Do `encode_documents` with the schema that was found for `choice`, and return each result with its schema.

    With the version `compatible`, a document that does not fit gets an older version if there is one that it fits.
    Otherwise its result says why it does not fit the latest version.
    """
    results = [(chosen, result) for result in await encode_documents(client, chosen.known, documents)]
    if choice.version != "compatible":
        return results
    assert chosen.version is not None
    for version in range(chosen.version - 1, max(0, chosen.version - 1 - OLDER_VERSIONS_MAX), -1):
        refused = [index for index, (_, result) in enumerate(results) if isinstance(result, str)]
        if not refused:
            break
        if (older := await _readable_version(client, choice._replace(version=version), chosen.known)) is None:
            continue
        retried = await encode_documents(client, older.known, [documents[index] for index in refused])
        for index, result in zip(refused, retried, strict=True):
            if not isinstance(result, str):
                results[index] = older, result
    return results


async def _readable_version(client: SchemaClient, choice: SchemaChoice, latest: KnownSchema) -> Chosen | None:
    """Return the chosen version, or None if it is deleted, or if a reader with the `latest` schema could fail on it."""
    try:
        older = await choose_schema(client, choice)
        [problems] = await client.converter.run(Compare(latest.definition, [older.known.definition], Level.BACKWARD))
    except ApiError as error:
        if error.status != 422:
            raise
        return None
    except RegistryError:  # an imported schema may have a fault for which it can't be compared
        return None
    except RefusedError as refused:
        raise from_refusal(refused) from None
    return None if problems else older


async def encode_records(client: SchemaClient, records: Sequence[Any], topics: Sequence[str]) -> dict[int, ApiError]:
    """Replace each `SchemaData` key or value in the records, in place, with the data that is to be stored.

    `topics` has the topic of each record. Return the errors of the records that failed, by their index.
    """
    errors: dict[int, ApiError] = {}
    waiting: dict[SchemaChoice, dict[int, bytes]] = {}
    pace = Pace()
    for index, (record, topic) in enumerate(zip(records, topics, strict=True)):
        await pace.pause_if_due()
        for part in ("key", "value"):
            if not isinstance(data := getattr(record, part), SchemaData):
                continue
            try:
                if (choice := _choice_of(data, topic, part)) is None:
                    setattr(record, part, _plain(data, part))
                elif choice in waiting or len(waiting) < SCHEMAS_MAX:
                    waiting.setdefault(choice, {})[index] = bytes(data.data)
                else:
                    errors[index] = bad_request(
                        f"the request names more than {SCHEMAS_MAX} schemas: send fewer records"
                    )
            except ApiError as error:
                errors.setdefault(index, error)
    for choice, documents in waiting.items():
        errors = await _encode_some(client, choice, documents, records) | errors
    return errors


async def _encode_some(
    client: SchemaClient, choice: SchemaChoice, documents: dict[int, bytes], records: Sequence[Any]
) -> dict[int, ApiError]:
    try:
        chosen = await choose_schema(client, choice)
    except ApiError as error:
        if error.status not in (400, 422):
            # Missing rights or an unavailable registry fail the whole request, not single records.
            raise
        return dict.fromkeys(documents, error)
    data_type = DATA_TYPES[chosen.known.schema.source.schema_type]
    given = [document for document in documents.values() if document != _NULL]
    results = iter(await encode_as_chosen(client, choice, chosen, given))
    errors = {}
    pace = Pace()
    for index, document in documents.items():
        await pace.pause_if_due()
        (known, subject, version), result = (chosen, None) if document == _NULL else next(results)
        schema_id = known.schema.schema_id
        if isinstance(result, str):
            errors[index] = serialization_error(f"the {choice.part} does not fit schema {schema_id}: {result}")
        else:
            receipt = ProduceResponseData(data_type, len(result or b""), schema_id, subject or UNSET, version or UNSET)
            setattr(records[index], choice.part, EncodedData(result, receipt))
    return errors


def _choice_of(data: SchemaData, topic: str, part: str) -> SchemaChoice | None:
    """Return how a key or value names its schema, or None if its type is BINARY, JSON or STRING and needs none."""
    names = [
        None if name is UNSET else name for name in (data.schema_id, data.subject, data.schema_version, data.schema)
    ]
    if data.type in ("BINARY", "JSON", "STRING"):
        if any(name is not None for name in names):
            raise bad_request(f"{part}.type {data.type} takes no schema: leave it out, or name the type of the schema")
        return None
    if data.subject_name_strategy not in (UNSET, None, "TOPIC_NAME"):
        raise bad_request(f"{part}.subject_name_strategy can only be TOPIC_NAME: name the subject instead")
    return SchemaChoice(topic, part == "key", data.type or None, *names)  # type: ignore[arg-type]  # in their order


def _plain(data: SchemaData, part: str) -> Data:
    try:
        return _plain_data.decode(msgspec.json.encode({"type": data.type, "data": data.data}))
    except msgspec.ValidationError as error:
        raise bad_request(f"{part}.{json_guard.explain(str(error), Data)}") from None


def stored_bytes(records: Sequence[RecordFields]) -> int:
    """Return the total size of the keys and values. After encoding with a schema, it may exceed the body's size."""
    return sum(len(key or b"") + len(value or b"") for key, value, _, _ in records)


async def encode_v2(
    client: SchemaClient, choice: SchemaChoice, documents: list[bytes | None]
) -> tuple[list[bytes | None], int | None]:
    """Encode all keys or all values of a v2 request. Return them, and the id of their schema.

    Raises ApiError if any of them does not fit. Null stays None, and the id is None if all are null.
    """
    if not (given := [document for document in documents if document is not None]):
        return documents, None
    known = (await choose_schema(client, choice)).known
    results = iter(await encode_documents(client, known, given, is_v2=True))
    encoded: list[bytes | None] = []
    for index, document in enumerate(documents):
        if isinstance(result := None if document is None else next(results), str):
            schema_id = known.schema.schema_id
            raise serialization_error(f"records[{index}].{choice.part} does not fit schema {schema_id}: {result}")
        encoded.append(result)
    return encoded, known.schema.schema_id
