"""Plans the settings of queues and consumer groups."""

from collections.abc import Mapping
from functools import partial

from cli.applying.plan import Drift, Planning, Right, Step
from cli.applying.settings import compare, own_settings
from cli.applying.wanted import WantedGroup
from cli.changes.configs import alter_configs, alteration
from cli.client.concurrent_requests import ask_each
from metadata.access.acls import Operation, ResourceType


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
    declared = [change.name for change in changes if change.name in by_name and by_name[change.name]["is_declared"]]
    return Step(
        action="configure_group",
        name=name,
        title=f"Change group {name}",
        lines=[change.line() for change in changes],
        facts={"changes": [change._asdict() for change in changes]},
        changes=[alteration("group", name, requests)],
        warnings=[f"This overrides the {setting} that the queue's code declares." for setting in declared],
        needs=[Right(Operation.ALTER_CONFIGS, ResourceType.GROUP, name)],
        run=partial(alter_configs, client, "group", name, requests),
    )
