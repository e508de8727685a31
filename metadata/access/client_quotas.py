"""Quotas of clients by user, client id or address, in Kafka's model (KIP-13, KIP-546, KIP-612)."""

from collections.abc import Mapping
from enum import StrEnum
from typing import Annotated, TypeAlias

from msgspec import Meta, Struct

from metadata.access.acls import MAX_NAME_CHARACTERS


class QuotaKey(StrEnum):
    PRODUCER_BYTE_RATE = "producer_byte_rate"
    CONSUMER_BYTE_RATE = "consumer_byte_rate"
    REQUEST_PERCENTAGE = "request_percentage"
    CONTROLLER_MUTATION_RATE = "controller_mutation_rate"
    CONNECTION_CREATION_RATE = "connection_creation_rate"


EntityNameField = Annotated[str, Meta(max_length=MAX_NAME_CHARACTERS)]


class QuotaEntity(Struct, frozen=True, array_like=True, forbid_unknown_fields=True, order=True):
    """The clients that a quota limits, by user, client id or IP address.

    A field that is None plays no part in the quota. An empty name stands for the default, which applies to all users,
    client ids or addresses that have no quota of their own.
    """

    user: EntityNameField | None = None
    client_id: EntityNameField | None = None
    ip: EntityNameField | None = None


QuotaValue = Annotated[float, Meta(gt=0)]
QuotaValues = Annotated[Mapping[QuotaKey, QuotaValue], Meta(max_length=len(QuotaKey))]
QuotaChanges = Annotated[Mapping[QuotaKey, QuotaValue | None], Meta(max_length=len(QuotaKey))]
"""New values of single limits; None removes a limit."""
ClientQuotas: TypeAlias = Mapping[QuotaEntity, QuotaValues]
"""The limits of each entity. Every entity in the mapping has at least one limit."""
