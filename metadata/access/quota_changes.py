"""Checks what clients ask of quotas, as Kafka does: whom a quota may limit, and by how much. Pure.

Entities have Kafka's types (`user`, `client-id`, `ip`). Raises RefusedError(INVALID_REQUEST).
"""

import ipaddress
import math
from collections.abc import Iterable, Mapping
from typing import Final

from metadata.access.acls import MAX_NAME_CHARACTERS
from metadata.access.client_quotas import QuotaEntity, QuotaKey
from metadata.access.quota_rules import ANY
from metadata.integers import MAX_INT32, MAX_INT64
from wire.errors import ErrorCode, RefusedError

FIELDS: Final = {"user": "user", "client-id": "client_id", "ip": "ip"}
"""The field of `QuotaEntity` for each of Kafka's entity types."""
_ADDRESS_KEYS: Final = frozenset((QuotaKey.CONNECTION_CREATION_RATE,))
_INTEGERS: Final = {
    QuotaKey.PRODUCER_BYTE_RATE: MAX_INT64,
    QuotaKey.CONSUMER_BYTE_RATE: MAX_INT64,
    QuotaKey.CONNECTION_CREATION_RATE: MAX_INT32,
}
"""The limits that must be whole numbers, each with its maximum."""


def checked_entity(names: Iterable[tuple[str, str | None]]) -> QuotaEntity:
    """Validate a client's (entity type, name) pairs, and return the entity. A name of None means the default."""
    given: dict[str, str] = {}
    for kind, name in names:
        field = FIELDS.get(kind)
        if field is None:
            raise _invalid(f"a quota cannot limit {kind[:64]!r}: it limits user, client-id, or ip")
        if field in given:
            raise _invalid(f"{kind} is given twice: name it once")
        if name == ANY or len(name or "") > MAX_NAME_CHARACTERS:
            raise _invalid(f"the name of a {kind} must have 1 to {MAX_NAME_CHARACTERS} characters")
        if name is None:
            given[field] = ANY
        elif field == "ip":
            given[field] = _address(name)
        else:
            given[field] = name
    if not given:
        raise _invalid("the quota limits no client: name a user, a client-id or an ip")
    if "ip" in given and len(given) > 1:
        raise _invalid("a quota for an ip cannot be for a user or client-id too: create two quotas")
    return QuotaEntity(**given)


def checked_changes(entity: QuotaEntity, changes: Mapping[str, float | None]) -> dict[QuotaKey, float | None]:
    """Validate a client's new limits for an entity, and return them by key. A value of None removes the limit."""
    allowed = [key for key in QuotaKey if (key in _ADDRESS_KEYS) == (entity.ip is not None)]
    checked: dict[QuotaKey, float | None] = {}
    for name, value in changes.items():
        if name not in allowed:
            raise _invalid(f"{name[:64]!r} is no limit of this entity: it may have {', '.join(allowed)}")
        checked[QuotaKey(name)] = None if value is None else _limit(QuotaKey(name), value)
    return checked


def _limit(key: QuotaKey, value: float) -> float:
    if not (math.isfinite(value) and value > 0):
        raise _invalid(f"{key} is {value}: it must be above 0")
    if (maximum := _INTEGERS.get(key)) is not None and (value % 1 or value > maximum):
        raise _invalid(f"{key} is {value}: it must be a whole number up to {maximum}")
    return value


def _address(name: str) -> str:
    """Return the IP address in the spelling that listeners use. Raises RefusedError if `name` is no address."""
    try:
        return str(ipaddress.ip_address(name))
    except ValueError:
        raise _invalid(f"{name[:64]!r} is no IP address: write one as in 10.0.0.7") from None


def _invalid(message: str) -> RefusedError:
    return RefusedError(ErrorCode.INVALID_REQUEST, message)
