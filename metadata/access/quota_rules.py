"""Finds the quota that limits a client, which is the most specific quota in Kafka's order (pure).

The order is: 1. this user with this client id, 2. this user with any client id, 3. this user, 4. any user with this
client id, 5. any user with any client id, 6. any user, 7. this client id, 8. any client id. "Any" is the default for
the users or client ids without a quota of their own. Each kind of limit is looked up separately.
"""

from typing import Final, NamedTuple

from metadata.access.client_quotas import ClientQuotas, QuotaEntity, QuotaKey

ANY: Final = ""
"""The name in a `QuotaEntity` that stands for the default user, client id or address."""


class QuotaClient(NamedTuple):
    """Who sends a request: the name of its principal (`alice`), and its client id."""

    user: str
    client_id: str


class Limit(NamedTuple):
    """A limit per second, and the user and client id whose requests are counted together against it.

    If `user` is None, all users share the limit. If `client_id` is None, all client ids of the user share it.
    """

    per_second: float
    user: str | None
    client_id: str | None


def list_position(entity: QuotaEntity) -> tuple[bool, bool, tuple[tuple[bool, str], ...]]:
    """Return the sort key for lists of quotas: users, then client ids, then addresses, each with defaults first."""
    names = (entity.user, entity.client_id, entity.ip)
    return entity.ip is not None, entity.user is None, tuple((name is not None, name or "") for name in names)


class QuotaRules:
    """Looks up the limits of clients in one value of `ClientQuotas`. Create a new instance when the quotas change."""

    def __init__(self, quotas: ClientQuotas) -> None:
        self.quotas = quotas
        self.keys = frozenset(key for values in quotas.values() for key in values)
        """The kinds of limits that at least one entity has."""

    def limit(self, key: QuotaKey, client: QuotaClient) -> Limit | None:
        """Return the most specific limit of the kind `key` that applies to the client, or None if it has no limit."""
        user, client_id = client
        for entity, limited_user, limited_client_id in (
            (QuotaEntity(user, client_id), user, client_id),
            (QuotaEntity(user, ANY), user, client_id),
            (QuotaEntity(user), user, None),
            (QuotaEntity(ANY, client_id), user, client_id),
            (QuotaEntity(ANY, ANY), user, client_id),
            (QuotaEntity(ANY), user, None),
            (QuotaEntity(None, client_id), None, client_id),
            (QuotaEntity(None, ANY), None, client_id),
        ):
            if (per_second := self._value(entity, key)) is not None:
                return Limit(per_second, limited_user, limited_client_id)
        return None

    def limit_without_own(self, key: QuotaKey, entity: QuotaEntity) -> float | None:
        """Return the limit of the clients of an entity that has none of this kind itself, or None if there is none."""
        if entity.ip is not None:
            return self.connection_limit(entity.ip)
        limit = self.limit(key, QuotaClient(entity.user or ANY, entity.client_id or ANY))
        return None if limit is None else limit.per_second

    def connection_limit(self, address: str) -> float | None:
        """Return how many connections a second this address may open, or None if it has no limit."""
        key = QuotaKey.CONNECTION_CREATION_RATE
        own = self._value(QuotaEntity(ip=address), key)
        return self._value(QuotaEntity(ip=ANY), key) if own is None else own

    def _value(self, entity: QuotaEntity, key: QuotaKey) -> float | None:
        values = self.quotas.get(entity)
        return None if values is None else values.get(key)
