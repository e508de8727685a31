"""Plans quotas. The files own each quota that they name, and all quotas of the users that they name."""

from collections.abc import Mapping
from functools import partial
from typing import NamedTuple, cast

from msgspec import structs

from cli.access.quota import Entity, entity_text, quota_change
from cli.applying.acls import flaw_text
from cli.applying.places import Place
from cli.applying.plan import Planning, Right, Step
from cli.applying.settings import with_unit
from cli.applying.wanted import DEFAULT_NAME, LIMITS, Wanted, WantedQuota
from cli.client.http_client import HttpClient
from metadata.access.acls import CLUSTER_NAME, Operation, ResourceType
from metadata.access.client_quotas import QuotaEntity, QuotaKey
from metadata.access.quota_rules import ANY
from metadata.access.rule_flaws import never_applies, quota_flaw

Limits = Mapping[str, float]


class QuotaSteps(NamedTuple):
    changes: list[Step]
    removals: list[Step]
    """The steps that only remove limits. They come last, so that no client is unlimited in between."""


def read_quotas(client: HttpClient) -> dict[QuotaEntity, Limits]:
    """Return the quotas that a file can have: not those that never apply, or whose name is that of the default."""
    quotas: dict[QuotaEntity, Limits] = {}
    for row in client.api.list_quotas()["data"]:
        names = cast("Entity", row["entity"])
        entity = QuotaEntity(**{field: ANY if name is None else name for field, name in names.items()})
        if DEFAULT_NAME not in names.values() and not never_applies(quota_flaw(entity)):
            quotas[entity] = row["limits"]
    return quotas


def limit_value(key: QuotaKey, limit: float) -> str | float:
    """Return a limit as a file has it, such as `10MB/s` or 50."""
    if key in (QuotaKey.PRODUCER_BYTE_RATE, QuotaKey.CONSUMER_BYTE_RATE):
        text = with_unit("rate.bytes", str(int(limit)))
        return int(limit) if text.isdecimal() else f"{text}/s"
    return int(limit) if limit == int(limit) else limit


def plan_quotas(planning: Planning, wanted: Wanted) -> QuotaSteps:
    steps = QuotaSteps([], [])
    if not (wanted.quotas or wanted.users):
        return steps
    present: dict[QuotaEntity, Limits] = {}
    first_place, *_ = [quota.place for quota in wanted.quotas.values()] + [user.place for user in wanted.users.values()]
    with planning.problems.at(Place(first_place.file, first_place.keys[:1])):
        present = read_quotas(planning.client)
    owners = {entity: wanted.users.get(f"User:{entity.user}") for entity in present if entity.user}
    unwanted = {entity: WantedQuota(user.place) for entity, user in owners.items() if user}
    for entity, quota in (unwanted | wanted.quotas).items():
        old = present.get(entity, {})
        changes = {key: quota.limits.get(key) for key in QuotaKey if quota.limits.get(key) != old.get(key)}
        if changes:
            with planning.problems.at(quota.place):
                step = _step(planning, entity, quota, old, changes)
                (steps.changes if any(changes.values()) else steps.removals).append(step)
    return steps


def _step(
    planning: Planning, entity: QuotaEntity, quota: WantedQuota, old: Limits, changes: Mapping[QuotaKey, float | None]
) -> Step:
    names: Entity = {field: name or None for field, name in structs.asdict(entity).items() if name is not None}
    limits = {key.value: limit for key, limit in changes.items()}
    build = partial(quota_change, names, limits, is_literal=quota.is_literal)
    if any(changes.values()) and (refusal := flaw_text("quota", quota_flaw(entity), is_literal=quota.is_literal)):
        planning.problems.add(quota.place, refusal)
    else:
        planning.rehearse(partial(planning.client.ask, build(validate_only=True)))

    def shown(key: QuotaKey, limit: float | None) -> str | float:
        return "none" if limit is None else limit_value(key, limit)

    return Step(
        action="set_quota",
        name=entity_text(names),
        title=f"Change the quota of {entity_text(names)}",
        lines=[
            f"{word}: {shown(key, old.get(key))} -> {shown(key, changes[key])}"
            for word, key in LIMITS.items()
            if key in changes
        ],
        facts={"entity": names, "changes": [{"name": key, "old": old.get(key), "new": limits[key]} for key in limits]},
        needs=[Right(Operation.ALTER_CONFIGS, ResourceType.CLUSTER, CLUSTER_NAME)],
        changes=[build()],
        run=partial(planning.client.ask, build()),
    )
