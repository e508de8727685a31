"""Which quota limits a client: the most specific one, in Kafka's order. A pure function of the quotas.

1. this user with this client id, 2. this user with any client id, 3. this user, 4. any user with this client id, 5. any
user with any client id, 6. any user, 7. this client id, 8. any client id. "Any" is the default of those without a quota
of their own. Each kind of limit is looked up on its own.
"""

from typing import Final, NamedTuple

from metadata.access.client_quotas import ClientQuotas, QuotaEntity, QuotaKey

ANY: Final = ""
"""As a name in a `QuotaEntity`: the default."""


class QuotaClient(NamedTuple):
    """Who sends a request: the name of its principal (`alice`), and its client id."""

    user: str
    client_id: str


class Limit(NamedTuple):
    """A limit a second, and who shares it: None stands for all users, or all client ids of the user."""

    per_second: float
    user: str | None
    client_id: str | None


def list_position(entity: QuotaEntity) -> tuple[bool, bool, tuple[tuple[bool, str], ...]]:
    """The key to sort by: users with their client ids, client ids, addresses; defaults first."""
    names = (entity.user, entity.client_id, entity.ip)
    return entity.ip is not None, entity.user is None, tuple((name is not None, name or "") for name in names)


class QuotaRules:
    """The rules of one value of `ClientQuotas`; make new ones when it changes."""

    def __init__(self, quotas: ClientQuotas) -> None:
        self.quotas = quotas
        self.keys = frozenset(key for values in quotas.values() for key in values)
        """The kinds of limits that anyone has."""

    def limit(self, key: QuotaKey, client: QuotaClient) -> Limit | None:
        """The limit that holds for a client; None: there is none."""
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

    def connection_limit(self, address: str) -> float | None:
        """New connections a second from an address; None: any number."""
        key = QuotaKey.CONNECTION_CREATION_RATE
        own = self._value(QuotaEntity(ip=address), key)
        return self._value(QuotaEntity(ip=ANY), key) if own is None else own

    def _value(self, entity: QuotaEntity, key: QuotaKey) -> float | None:
        values = self.quotas.get(entity)
        return None if values is None else values.get(key)
