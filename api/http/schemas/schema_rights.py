"""Who may read a schema: a client that may describe the topic of a subject that has it, or that refers to it."""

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
    rights = client_rights()
    if rights.is_unlimited:
        return subjects
    return await keep(lambda subject: rights.may(Operation.DESCRIBE, ResourceType.TOPIC, topic_of(subject)), subjects)


async def _allowed_topic(subjects: Iterable[str]) -> str | None:
    rights, pace = client_rights(), Pace()
    for topic in map(topic_of, subjects):
        if rights.may(Operation.DESCRIBE, ResourceType.TOPIC, topic):
            return topic
        await pace.pause_if_due()
    return None


async def may_read(client: SchemaClient, known: KnownSchema, *, likely: str = "") -> bool:
    """`likely`: the subject to try first. The schemas of a foreign registry have no rights here."""
    if client.is_foreign or client_rights().is_unlimited:
        return True
    return await _topic_for(client, known, likely) is not None


async def _topic_for(client: SchemaClient, known: KnownSchema, likely: str) -> str | None:
    return (
        await _allowed_topic({likely} & known.subjects)
        or await _allowed_topic(known.subjects)
        or await _allowed_topic(await client.ask(ListSchemaUsers(known.schema.schema_id)))
    )


async def check_schema(client: SchemaClient, known: KnownSchema, *, likely: str = "") -> None:
    """Refuse a schema of our registry to a client that may not read it, without naming its subjects."""
    if not (rights := client_rights()).is_unlimited:
        topic = await _topic_for(client, known, likely) or topic_of(min(known.subjects))
        rights.require(DESCRIBE_SCHEMA[0], topic, is_named=False)


async def check_version(client: SchemaClient, subject: str, version: int) -> None:
    """The refusal is the same whether the version exists or not."""
    if not (rights := client_rights()).is_unlimited:
        topic = await _allowed_topic([subject]) or await _allowed_topic(
            await client.ask(ListSchemaUsers((subject, version)))
        )
        rights.require(DESCRIBE_SCHEMA[0], topic or topic_of(subject))


async def check_references(client: SchemaClient, source: SchemaSource) -> None:
    for reference in source.references:
        await check_version(client, reference.subject, reference.version)
