"""Gives the verdicts of `schemas/eight_bytes.py` with the subjects that the registry has now."""

from collections.abc import Mapping
from contextlib import suppress

from broker.schemas.calls import KnownSchema
from broker.schemas.client import SchemaClient
from schemas.eight_bytes import Verdict, is_decoded, judge
from schemas.errors import RegistryError
from schemas.framing import SchemaKey
from schemas.subjects import subject_of


async def verdicts_for(
    client: SchemaClient, schemas: Mapping[SchemaKey, KnownSchema], topic: str, *, is_key: bool
) -> dict[SchemaKey, Verdict]:
    """Return for each schema what eight bytes with its id are. Raise RefusedError or OutcomeUnknownError."""
    # A cached schema lacks the subjects that have got it since, and one of an external registry may lack all.
    unsure = [
        key
        for key, known in schemas.items()
        if not known.subjects or not is_decoded(judge(known.subjects, topic, is_key=is_key), is_key=is_key)
    ]
    current = dict(schemas)
    with suppress(RegistryError):  # an external registry may refuse to list subjects
        current |= await client.find_all(unsure, subject=subject_of(topic, is_key=is_key))
    return {key: judge(known.subjects, topic, is_key=is_key) for key, known in current.items()}
