"""`POST T/records:encode`: encodes JSON with a schema without writing it, for clients that build their own batches."""

from typing import Annotated, Final

from msgspec import UNSET, Meta, Struct, UnsetType

from api.http.access.needs import WRITE_TOPIC
from api.http.protocol.answers import Answer
from api.http.routing.consequences import (
    NO_CONSEQUENCES,
)
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import TOPIC
from api.http.routing.route import SecondCopy
from api.http.writes.records_v3 import SchemaIdField, VersionField
from api.http.writes.schema_encoding import SchemaChoice, choose_schema, encode_as_chosen
from metadata.image import Topic

DOCUMENTS_MAX: Final = 10_000


class EncodeRequest(Struct, forbid_unknown_fields=True, kw_only=True, omit_defaults=True):
    documents: Annotated[list[bytes], Meta(max_length=DOCUMENTS_MAX)]
    """The JSON documents to encode, each in base64."""
    subject: str | None = None
    """The subject whose latest schema encodes the documents. The default is `TOPIC-value`."""
    schema_id: SchemaIdField | None = None
    schema_version: VersionField | None = None
    """The version of the subject to use instead of the latest one, or `compatible`, as in a record's value."""


class EncodedDocument(Answer):
    data: bytes | UnsetType = UNSET
    """The encoded key or value: the schema's id, followed by the payload."""
    error: str | UnsetType = UNSET
    """Why the document does not fit the schema, and at which place. It is present instead of `data`."""
    schema_version: int | UnsetType = UNSET
    """The older version with which `compatible` has encoded this document, if it has not used the latest one."""


class EncodeResponse(Answer):
    schema_id: int
    schema_version: int | None
    """The version that has this id, or null if the request has named the id."""
    results: list[EncodedDocument]


@route(
    "POST",
    TOPIC + "/records:encode",
    "encodeKraftRecords",
    needs=WRITE_TOPIC,
    second_copy=SecondCopy.HARMLESS,
    consequences=NO_CONSEQUENCES,
    only_reads=True,
    example={"documents": ["eyJpZCI6MX0="]},
    errors={422: "the schema does not exist"},
)
async def post_encode(context: Context, topic: Topic, body: EncodeRequest) -> EncodeResponse:
    """Encode JSON by a schema, without writing it."""
    client = context.node.schemas
    subject = f"{topic.name}-value" if body.subject is None else body.subject
    choice = SchemaChoice(
        topic.name, is_key=False, schema_id=body.schema_id, subject=subject, version=body.schema_version
    )
    chosen = await choose_schema(client, choice)
    results = [
        EncodedDocument(error=result)
        if isinstance(result, str)
        else EncodedDocument(data=result, schema_version=UNSET if used is chosen else used.version or UNSET)
        for used, result in await encode_as_chosen(client, choice, chosen, body.documents)
    ]
    return EncodeResponse(schema_id=chosen.known.schema.schema_id, schema_version=chosen.version, results=results)
