"""Plans the settings of queues and consumer groups."""

from collections.abc import Iterator, Mapping, Sequence
from functools import partial

from cli.applying.plan import Drift, Planning, Right, Step
from cli.applying.settings import Change, compare, own_settings
from cli.applying.wanted import WantedGroup
from cli.client.concurrent_requests import ask_each
from cli.client.configs import alter_configs
from kraft_log.api_types import GroupConfigData
from metadata.access.acls import Operation, ResourceType
from metadata.group_configs import DEAD_LETTER_COPY, DEAD_LETTER_TOPIC, SHARE_DELIVERY_LIMIT, SHARE_START, is_ordered


def plan_groups(planning: Planning, groups: Mapping[str, WantedGroup]) -> list[Step]:
    def plan(name: str) -> Step | None:
        with planning.problems.at(groups[name].place):
            return _step(planning, name, groups[name])
        return None

    return [step for step in ask_each(planning.client, plan, groups) if step]


def _step(planning: Planning, name: str, wanted: WantedGroup) -> Step | None:
    client = planning.client
    rows = client.api.list_group_configs(name)["data"]
    # A declared value belongs to the queue's code, unless a file takes it over.
    managed = [row for row in rows if not row["is_declared"] or row["name"] in wanted.settings]
    changes, drift = compare(own_settings(managed), wanted.settings)
    planning.drift.extend(Drift("group", name, text) for text in drift)
    if not changes:
        return None
    requests = [change.request() for change in changes]
    planning.rehearse(lambda: client.api.update_group_config_batch(name, {"data": requests, "validate_only": True}))
    by_name = {row["name"]: row for row in rows}
    losses = list(_losses(changes, by_name))
    declared = [change.name for change in changes if change.name in by_name and by_name[change.name]["is_declared"]]
    return Step(
        action="configure_group",
        name=name,
        title=f"Change group {name}",
        lines=[change.line() for change in changes],
        facts={"changes": [change._asdict() for change in changes]},
        is_destructive=bool(losses),
        warnings=[*losses, *(f"This overrides the {setting} that the queue's code declares." for setting in declared)],
        needs=[Right(Operation.ALTER_CONFIGS, ResourceType.GROUP, name)],
        run=partial(alter_configs, client, "group", name, requests),
    )


def _losses(changes: Sequence[Change], rows: Mapping[str, GroupConfigData]) -> Iterator[str]:
    """Yield what the changes take from the queue's jobs. A future queue counts with its presets."""
    old = {name: row["future_preset"] or row["value"] or "" for name, row in rows.items()}
    new = old | {name: _inherited(rows[name]) if value is None else value for name, _, value in changes}
    if old[DEAD_LETTER_TOPIC] and not new[DEAD_LETTER_TOPIC]:
        yield "Without a dead-letter queue, failed jobs are dropped."
    if (old[DEAD_LETTER_COPY], new[DEAD_LETTER_COPY]) == ("true", "false"):
        yield "Dead letters will lack the key and the value of their jobs."
    if int(new[SHARE_DELIVERY_LIMIT]) < int(old[SHARE_DELIVERY_LIMIT]) and not new[DEAD_LETTER_TOPIC]:
        yield "The queue has no dead letters, so it drops a job after fewer attempts."
    if new[SHARE_START] not in (old[SHARE_START], "earliest"):
        yield "In a topic that is new to the queue, the jobs from before its start are skipped."
    if is_ordered(old) and not is_ordered(new):
        yield "The jobs of a key lose their order."


def _inherited(row: GroupConfigData) -> str:
    """Return the value that applies if the group has none of its own."""
    return next((synonym["value"] for synonym in row["synonyms"] if synonym["source"] != "DYNAMIC_GROUP_CONFIG"), "")
