"""Decides which schemas a client may read.

A client may read a schema if it may describe the topic of a subject that has the schema or refers to it.
"""

from collections.abc import Iterable

from api.http.access.needs import DESCRIBE_SCHEMA
from api.http.access.rights import client_rights
from broker.schemas.calls import KnownSchema, ListSchemaUsers
from broker.schemas.client import SchemaClient
from broker.steps import Pace, keep
from metadata.access.acls import Operation, ResourceType
from schemas.model import SchemaSource
from schemas.subjects import topic_of


async def visible_subjects(subjects: list[str]) -> list[str]:
    """Return those of the subjects whose topics the client may describe."""
    rights = client_rights()
    if rights.is_unlimited:
        return subjects
    return await keep(lambda subject: rights.may(Operation.DESCRIBE, ResourceType.TOPIC, topic_of(subject)), subjects)


async def _allowed_topic(subjects: Iterable[str]) -> str | None:
    rights = client_rights()
    pace = Pace()
    for topic in map(topic_of, subjects):
        if rights.may(Operation.DESCRIBE, ResourceType.TOPIC, topic):
            return topic
        await pace.pause_if_due()
    return None


async def may_read(client: SchemaClient, known: KnownSchema, *, likely: str = "") -> bool:
    """Return whether the client may read this schema. Every client may read the schemas of an external registry.

    `likely` is the subject to try first, which only makes the check faster.
    """
    if client.is_foreign or client_rights().is_unlimited:
        return True
    return await _topic_for(client, known, likely) is not None


async def _topic_for(client: SchemaClient, known: KnownSchema, likely: str) -> str | None:
    """Return a topic that the client may describe and whose subject has or refers to the schema, or None."""
    return (
        await _allowed_topic({likely} & known.subjects)
        or await _allowed_topic(known.subjects)
        or await _allowed_topic(await client.ask(ListSchemaUsers(known.schema.schema_id)))
    )


async def check_schema(client: SchemaClient, known: KnownSchema, *, likely: str = "") -> None:
    """Raise ApiError if the client may not read this schema of Kraft's own registry.

    The error does not name the schema's subjects. `likely` is the subject to try first.
    """
    if not (rights := client_rights()).is_unlimited:
        topic = await _topic_for(client, known, likely) or topic_of(min(known.subjects))
        rights.require(DESCRIBE_SCHEMA[0], topic, is_named=False)


async def check_version(client: SchemaClient, subject: str, version: int) -> None:
    """Raise ApiError if the client may not read this version of a subject.

    The error is the same whether or not the version exists, so that it reveals nothing.
    """
    if not (rights := client_rights()).is_unlimited:
        topic = await _allowed_topic([subject]) or await _allowed_topic(
            await client.ask(ListSchemaUsers((subject, version)))
        )
        rights.require(DESCRIBE_SCHEMA[0], topic or topic_of(subject))


async def check_references(client: SchemaClient, source: SchemaSource) -> None:
    for reference in source.references:
        await check_version(client, reference.subject, reference.version)
