"""The routes under `/quotas`, which list and change the quotas of users, client ids and addresses.

A quota looks like `{"entity": {"user": "alice"}, "limits": {"producer_byte_rate": 1000000}}`. A name of null stands for
the default, which applies to all who have no quota of their own. `POST /quotas:alter` changes single limits, all or
none, and removes a limit that is given as null.
"""

from collections.abc import AsyncIterator, Iterator

import msgspec
from aiohttp import web
from msgspec import UNSET, Struct, UnsetType

from api.http.access.needs import ALTER_CONFIGS, DESCRIBE_CONFIGS
from api.http.protocol.answers import Listing, Resource
from api.http.protocol.errors import bad_request
from api.http.protocol.long_lists import ListReply
from api.http.routing.consequences import (
    Consequence,
    ProposedRequest,
    clients_stop,
)
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import CLUSTER
from api.http.routing.resources import Links
from api.http.routing.route import SecondCopy
from broker.access.rule_checks import RuleChecks
from broker.steps import sort
from metadata.access.client_quotas import QuotaChanges, QuotaEntity, QuotaKey
from metadata.access.quota_changes import FIELDS, checked_changes, checked_entity
from metadata.access.quota_rules import ANY, QuotaRules, list_position
from metadata.access.rule_flaws import never_applies, quota_flaw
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
    literal: bool = False
    """Accept names of users and client ids that look like a pattern or a list, as exact names."""


class QuotaData(Resource, tag="KraftQuota"):
    entity: QuotaEntityData
    limits: dict[QuotaKey, float]
    never_applies: str | UnsetType = UNSET
    """Why the quota can never apply, and how to write it instead. Other quotas lack this field."""


class QuotaDataList(Listing, tag="KraftQuotaList"):
    data: list[QuotaData]


@route("GET", CLUSTER + "/quotas", "listKraftQuotas", needs=DESCRIBE_CONFIGS)
async def list_quotas(request: web.Request, context: Context) -> ListReply[QuotaDataList]:
    """List the quotas of users, client ids and addresses."""
    quotas = context.node.image.access.quotas
    links = Links(request)
    entities = await sort(quotas, key=list_position)
    data = (
        QuotaData(
            metadata=links.metadata("/quotas"),
            cluster_id=links.cluster_id,
            entity=_entity_data(entity),
            limits=dict(sorted(quotas[entity].items())),
            never_applies=never_applies(quota_flaw(entity)) or UNSET,
        )
        for entity in entities
    )
    return await links.reply(QuotaDataList, "/quotas", data)


def _entity_of(data: QuotaEntityData) -> QuotaEntity:
    return checked_entity((kind, name) for kind, field in FIELDS.items() if (name := getattr(data, field)) is not UNSET)


async def _consequences(proposed: ProposedRequest) -> AsyncIterator[Consequence]:
    """Yield each default limit that gets stricter, and each removed limit in whose place another quota applies."""
    body = await proposed.body(AlteredQuotas)
    if body.validate_only or len(body.data) > MAX_ACLS_PER_COMMAND:
        return
    before = proposed.node.image.access.quotas
    after = dict(before)
    present = QuotaRules(before)
    removed = []
    for quota in body.data:
        entity = _entity_of(quota.entity)
        changes = checked_changes(entity, quota.limits)
        own = before.get(entity, {})
        after[entity] = {key: limit for key, limit in {**own, **changes}.items() if limit is not None}
        removed += [(entity, key) for key in own if key not in after[entity]]
        for consequence in _of_stricter_default(present, entity, changes):
            yield consequence
    rules = QuotaRules(after) if removed else None
    for entity, key in removed:
        if rules is not None and (limit := rules.limit_without_own(key, entity)) is not None:
            owner = _owner_text(entity)
            sentence = (
                f"Without its own {key}, {owner} is not unlimited: a more general quota of {limit:,.15g} applies."
            )
            yield clients_stop(sentence, is_destructive=False)


def _of_stricter_default(present: QuotaRules, entity: QuotaEntity, changes: QuotaChanges) -> Iterator[Consequence]:
    """Yield each new or lower limit of a default quota, because it slows down clients that nobody has named."""
    if ANY not in (entity.user, entity.client_id, entity.ip):
        return
    for key, limit in changes.items():
        former = present.limit_without_own(key, entity)
        if limit is not None and (former is None or limit < former):
            sentence = (
                f"The quota of {_owner_text(entity)} holds for all clients that have no more specific quota. "
                f"It slows them down to a {key} of {limit:,.15g} at each node."
            )
            yield clients_stop(sentence, is_destructive=False)


def _owner_text(entity: QuotaEntity) -> str:
    names = msgspec.structs.asdict(entity).items()
    return " and ".join(f"{field} {name or '(default)'}" for field, name in names if name is not None)


@route(
    "POST",
    CLUSTER + "/quotas:alter",
    "updateKraftQuotas",
    needs=ALTER_CONFIGS,
    second_copy=SecondCopy.HARMLESS,
    consequences=_consequences,
    example={"data": [{"entity": {"user": "alice"}, "limits": {"producer_byte_rate": 1_000_000}}]},
)
async def alter_quotas(context: Context, body: AlteredQuotas) -> None:
    """Change quotas, all or none.

    Limits that the request does not name stay. `validate_only` only checks it. A quota that could never apply is
    refused, such as one for the user `*`.
    """
    if (count := len(body.data)) > MAX_ACLS_PER_COMMAND:
        raise bad_request(f"data has {count} entities, at most {MAX_ACLS_PER_COMMAND} are allowed: send fewer")
    changes: dict[QuotaEntity, QuotaChanges] = {}
    checks = RuleChecks(context.node.authorizer, context.node.image.access.users, is_literal=body.literal)
    for quota in body.data:
        entity = _entity_of(quota.entity)
        if entity in changes:
            raise bad_request(f"data has {msgspec.to_builtins(quota.entity)} twice: name it once")
        changes[entity] = checked_changes(entity, quota.limits)
        checks.check_quota(entity, changes[entity])
    if changes and not body.validate_only:
        await context.admin(AlterClientQuotasRequest(quotas=tuple(changes.items())))


def _entity_data(entity: QuotaEntity) -> QuotaEntityData:
    fields = msgspec.structs.asdict(entity)
    return QuotaEntityData(
        **{field: None if name == ANY else name for field, name in fields.items() if name is not None}
    )
