"""The routes under `/quotas`, which list and change the quotas of users, client ids and addresses.

A quota looks like `{"entity": {"user": "alice"}, "limits": {"producer_byte_rate": 1000000}}`. A name of null stands for
the default, which applies to all who have no quota of their own. `POST /quotas:alter` changes single limits, all or
none, and removes a limit that is given as null.
"""

import msgspec
from aiohttp import web
from msgspec import UNSET, Struct, UnsetType

from api.http.protocol.answers import Listing, Resource
from api.http.protocol.errors import bad_request
from api.http.protocol.replies import no_content
from api.http.routing.context import context_of
from api.http.routing.declared_input import json_body_of
from api.http.routing.paths import check_cluster
from api.http.routing.resources import Links
from broker.steps import sort
from metadata.access.client_quotas import QuotaChanges, QuotaEntity, QuotaKey
from metadata.access.quota_changes import FIELDS, checked_changes, checked_entity
from metadata.access.quota_rules import ANY, list_position
from metadata.bounds import MAX_ACLS_PER_COMMAND
from metadata.requests import AlterClientQuotasRequest


class QuotaEntityData(Struct, forbid_unknown_fields=True, omit_defaults=True):
    """The user, client id or address that a quota limits. At least one field must be given.

    A value of null stands for the default, which applies to all who have no quota of their own.
    """

    user: str | UnsetType | None = UNSET
    client_id: str | UnsetType | None = UNSET
    ip: str | UnsetType | None = UNSET


class AlteredQuota(Struct, forbid_unknown_fields=True):
    entity: QuotaEntityData
    limits: dict[str, float | None]
    """The new limits by name, such as `producer_byte_rate`.

    null removes a limit, and limits that are not named stay.
    """


class AlteredQuotas(Struct, forbid_unknown_fields=True, omit_defaults=True):
    """Changes of quotas, of which either all are made or none."""

    data: list[AlteredQuota]
    validate_only: bool = False


class QuotaData(Resource, tag="KraftQuota"):
    entity: QuotaEntityData
    limits: dict[QuotaKey, float]


class QuotaDataList(Listing, tag="KraftQuotaList"):
    data: list[QuotaData]


async def list_quotas(request: web.Request) -> web.StreamResponse:
    context = context_of(request)
    check_cluster(context, request)
    quotas = context.node.image.access.quotas
    links, entities = Links(request), await sort(quotas, key=list_position)
    data = (
        QuotaData(
            metadata=links.metadata("/quotas"),
            cluster_id=links.cluster_id,
            entity=_entity_data(entity),
            limits=dict(sorted(quotas[entity].items())),
        )
        for entity in entities
    )
    return await links.reply(QuotaDataList, "/quotas", data)


async def alter_quotas(request: web.Request) -> web.Response:
    context = context_of(request)
    check_cluster(context, request)
    wanted = await json_body_of(request, AlteredQuotas)
    if (count := len(wanted.data)) > MAX_ACLS_PER_COMMAND:
        raise bad_request(f"data has {count} entities, at most {MAX_ACLS_PER_COMMAND} are allowed: send fewer")
    changes: dict[QuotaEntity, QuotaChanges] = {}
    for one in wanted.data:
        entity = checked_entity(
            (kind, name) for kind, field in FIELDS.items() if (name := getattr(one.entity, field)) is not UNSET
        )
        if entity in changes:
            raise bad_request(f"data has {msgspec.to_builtins(one.entity)} twice: name it once")
        changes[entity] = checked_changes(entity, one.limits)
    if changes and not wanted.validate_only:
        await context.admin(AlterClientQuotasRequest(quotas=tuple(changes.items())))
    return no_content()


def _entity_data(entity: QuotaEntity) -> QuotaEntityData:
    fields = msgspec.structs.asdict(entity)
    return QuotaEntityData(
        **{field: None if name == ANY else name for field, name in fields.items() if name is not None}
    )
