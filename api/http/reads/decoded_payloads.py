"""`POST T/records:decode`: decodes payloads with a schema, for clients that read whole batches."""

from typing import Annotated, Final, Literal
from uuid import UUID

from msgspec import UNSET, Meta, Struct, UnsetType

from api.http.access.needs import READ_TOPIC
from api.http.protocol.answers import Answer
from api.http.protocol.errors import NOT_FOUND, ApiError, bad_request
from api.http.protocol.in_flight import request_bytes
from api.http.reads.schema_decoding import DECODED_BYTES_MAX
from api.http.routing.consequences import (
    NO_CONSEQUENCES,
)
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import TOPIC
from api.http.routing.route import SecondCopy
from api.http.schemas.number_verdicts import verdicts_for
from api.http.schemas.schema_rights import may_read
from metadata.image import Topic
from schemas.eight_bytes import is_decoded
from schemas.errors import RegistryError
from schemas.framing import NUMBER_BYTES, PREFIX_BYTES, name_of
from schemas.model import NUMBER_MAX
from schemas.subjects import subject_of

PAYLOADS_MAX: Final = 10_000


class DecodeRequest(Struct, forbid_unknown_fields=True, omit_defaults=True, kw_only=True):
    payloads: Annotated[list[bytes], Meta(max_length=PAYLOADS_MAX)]
    """The keys or values to decode, each in base64, without the prefix that names the schema."""
    schema_id: Annotated[int, Meta(ge=0, le=NUMBER_MAX)] | None = None
    schema_guid: UUID | None = None
    """The schema's GUID, instead of `schema_id`."""
    prefixed_part: Literal["key", "value"] | None = None
    """What the payloads were in this topic, if they had a prefix. One that a read takes for a number gets an error."""


class DecodedPayload(Answer):
    data: bytes | UnsetType = UNSET
    """The JSON document, in base64."""
    error: str | UnsetType = UNSET
    """Why the payload does not fit the schema. It is present instead of `data`."""
    is_partial: bool | UnsetType = UNSET
    """True if `data` lacks fields of a Protobuf payload, because the schema lacks them."""


class DecodeResponse(Answer):
    schema_id: int
    results: list[DecodedPayload]
    """The results for the first payloads. The list ends early after about 4 MiB: send the other payloads again."""


@route(
    "POST",
    TOPIC + "/records:decode",
    "decodeKraftRecords",
    needs=READ_TOPIC,
    second_copy=SecondCopy.HARMLESS,
    consequences=NO_CONSEQUENCES,
    only_reads=True,
    example={"payloads": ["Ag=="], "schema_id": 1},
    errors={404: "the topic or the schema does not exist"},
)
async def post_decode(context: Context, topic: Topic, body: DecodeRequest) -> DecodeResponse:
    """Decode keys or values to JSON by a schema."""
    keys = [key for key in (body.schema_id, body.schema_guid) if key is not None]
    if len(keys) != 1:
        raise bad_request("name the schema with either schema_id or schema_guid")
    client = context.node.schemas
    try:
        known = await client.find(keys[0])
    except RegistryError as error:
        raise ApiError(404, NOT_FOUND, f"{name_of(keys[0])} cannot be used: {error.message}") from None
    is_key = body.prefixed_part == "key"
    if known is None or not await may_read(client, known, likely=subject_of(topic.name, is_key=is_key)):
        raise ApiError(404, NOT_FOUND, f"{name_of(keys[0])} does not exist, or this client may not read it")
    converted = await client.converter.convert("decode", known.definition, body.payloads, bytes_max=DECODED_BYTES_MAX)
    request_bytes().reserve_answer(sum(map(len, converted)))
    results = [
        DecodedPayload(error=result) if isinstance(result, str) else DecodedPayload(data=result) for result in converted
    ]
    if known.definition.schema_type == "PROTOBUF":
        checks = await client.converter.convert("check_whole", known.definition, body.payloads[: len(results)])
        for result, check in zip(results, checks, strict=True):
            if result.data is not UNSET and isinstance(check, str):
                result.is_partial = True
    short = [index for index in range(len(results)) if PREFIX_BYTES + len(body.payloads[index]) == NUMBER_BYTES]
    if body.prefixed_part is not None and short:
        verdicts = await verdicts_for(client, {keys[0]: known}, topic.name, is_key=is_key)
        for index in () if is_decoded(verdicts[keys[0]], is_key=is_key) else short:
            results[index] = DecodedPayload(error="with its prefix it has 8 bytes, which a read takes for a number")
    return DecodeResponse(schema_id=known.schema.schema_id, results=results)
