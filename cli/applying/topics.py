"""Plans topics: new ones, their settings, and more partitions.

A list leaves out what the user may not see. So a topic counts as missing only if the cluster says that it could be
created or does not exist, or if nothing is hidden from this user.
"""

from collections.abc import Callable, Collection, Hashable, Mapping
from functools import cached_property, partial
from shlex import quote
from typing import Final, NamedTuple

from cli.applying.plan import Drift, Planning, Right, Step
from cli.applying.settings import Change, compare, own_settings
from cli.applying.wanted import Placed, WantedTopic
from cli.changes.configs import alter_configs, alteration
from cli.client.cluster_partitions import is_internal, list_brokers
from cli.client.concurrent_requests import ask_each
from cli.client.http_client import HttpClient, RequestFailure
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.rendering import count
from cli.topic import CONFIGS_PAGE
from kraft_log.api_types import NewTopic, TopicConfigData, TopicData
from kraft_log.core.requests.session import CALLS
from metadata.access.acls import Operation, ResourceType
from metadata.keeping import GROWING, GROWN_MIN_IN_SYNC_REPLICAS
from metadata.remote.topic_rules import STORAGE_ENABLE, has_remote_storage
from metadata.topic_configs import (
    MIN_IN_SYNC,
)

SINGLE_READS_MAX: Final = 50
"""For more topics than this, the settings of all topics are listed."""


class TopicSteps(NamedTuple):
    creations: list[Step]
    changes: list[Step]


def read_settings(client: HttpClient, names: Collection[str]) -> dict[str, list[TopicConfigData]]:
    """Return the brief settings of those topics whose settings the user may see."""
    found: dict[str, list[TopicConfigData]] = {}
    for row in client.api.list_all_topic_configs(limit=CONFIGS_PAGE, brief=True)["data"]:
        if row["topic_name"] in names:
            found.setdefault(row["topic_name"], []).append(row)
    return found


def replicas_after_reassignment(client: HttpClient, name: str) -> int:
    """Return a topic's replication factor. While a reassignment runs, `get_topic` counts old and new replicas."""
    partition = client.api.get_partition(name, 0)
    return len(partition["replica_ids"]) - len(partition.get("removing_replica_ids") or ())


class TopicPlanner:
    def __init__(self, planning: Planning, topics: Mapping[str, WantedTopic]) -> None:
        self._planning = planning
        self._client = planning.client
        self._wanted = topics
        self._listed: dict[str, TopicData] = {}
        self._settings: dict[str, list[TopicConfigData]] = {}
        self._accepted: set[Hashable] = set()
        """The changes that the cluster has accepted in a rehearsal for some topic."""

    def plan(self) -> TopicSteps:
        steps = TopicSteps([], [])
        if not self._wanted:
            return steps
        self._listed = {row["topic_name"]: row for row in self._client.api.list_topics()["data"]}
        self._check_collisions()
        if len(self._wanted.keys() & self._listed.keys()) > SINGLE_READS_MAX:
            self._settings = read_settings(self._client, self._wanted)

        def plan_topic(name: str) -> list[Step]:
            with self._planning.problems.at(self._wanted[name].place):
                return self._steps(name)
            return []

        for of_topic in ask_each(self._client, plan_topic, self._wanted):
            for step in of_topic:
                (steps.creations if step.action == "create_topic" else steps.changes).append(step)
        return steps

    def _check_collisions(self) -> None:
        """Find new names that collide, because a rehearsal does not know the other new topics."""
        taken = {name.replace(".", "_"): name for name in self._listed}
        for name, topic in self._wanted.items():
            if name not in self._listed and (other := taken.setdefault(name.replace(".", "_"), name)) != name:
                text = f"the name collides with {other}, because names that differ only in . and _ are one in metrics"
                self._planning.problems.add(topic.place, text)

    def _steps(self, name: str) -> list[Step]:
        topic = self._listed.get(name)
        if topic is None and (creation := self._creation(name)) is not None:
            return [creation]
        topic = topic or self._client.api.get_topic(name)
        if is_internal(topic):
            raise Failure("this is an internal topic: leave it out")
        self._check_replicas(name, topic)
        return [step for step in (self._configuration(name, topic), self._growth(name, topic)) if step]

    def _rehearse_once(self, change: Hashable, validate: Callable[[], object]) -> None:
        """Let the cluster check a change, unless it has accepted the same for another topic, and no ACL can matter."""
        if change not in self._accepted:
            validate()
            if self._planning.is_unlimited:
                self._accepted.add(change)

    # -- new topics

    def _creation(self, name: str) -> Step | None:
        """Return the step that creates a topic which is not listed, or None if the topic exists after all."""
        wanted = self._wanted[name]
        settings = {key: value for key, (value, _) in sorted(wanted.settings.items()) if value is not None}
        request: NewTopic = {"topic_name": name, "configs": [{"name": key, "value": settings[key]} for key in settings]}
        partitions = request["partitions_count"] = wanted.partitions.value if wanted.partitions else None
        replicas = request["replication_factor"] = (
            wanted.replication_factor.value if wanted.replication_factor else None
        )
        try:
            shape = (partitions, replicas, *settings.items())
            self._rehearse_once(shape, lambda: self._client.api.create_topic(request | {"validate_only": True}))
        except RequestFailure as failure:
            if failure.document.get("topic_exists") or (failure.exit_code is ExitCode.DENIED and self._exists(name)):
                return None
            self._planning.refuse(failure)
        changes = [Change(key, None, value) for key, value in settings.items()]
        counts = [count(number, noun) for number, noun in ((partitions, "partition"), (replicas, "replica")) if number]
        return Step(
            action="create_topic",
            name=name,
            title=f"Create topic {name}" + (f" with {' and '.join(counts)}" if counts else ""),
            lines=[change.line() for change in changes],
            facts={"partitions": partitions, "replication_factor": replicas, "settings": settings},
            changes=[CALLS.create_topic(request)],
            needs=[Right(Operation.CREATE, ResourceType.TOPIC, name)],
            run=partial(self._client.api.create_topic, request),
        )

    def _exists(self, name: str) -> bool:
        """Whether the topic exists. Raises RequestFailure if the user may not know."""
        try:
            self._client.api.get_topic(name)
        except RequestFailure as failure:
            if failure.exit_code is not ExitCode.NOT_FOUND:
                raise
            return False
        return True

    # -- partitions and replicas

    def _check_replicas(self, name: str, topic: TopicData) -> None:
        wanted = self._wanted[name].replication_factor
        if wanted is None or wanted.value == topic["replication_factor"]:
            return
        if (replicas := replicas_after_reassignment(self._client, name)) != wanted.value:
            move = f"kraft partition move {quote(name)} -r {wanted.value}"
            text = f"the topic has {count(replicas, 'replica')}: write that, or first change it with `{move}`"
            self._planning.problems.add(wanted.place, text)

    def _growth(self, name: str, topic: TopicData) -> Step | None:
        wanted = self._wanted[name].partitions
        old = topic["partitions_count"]
        if wanted is None or wanted.value == old:
            return None
        if wanted.value < old:
            self._planning.problems.add(wanted.place, f"the topic has {old} partitions, which can only be added")
            return None
        if "mirror_source" in topic:
            text = f"it keeps the {count(old, 'partition')} of its source while it is a mirror or is being restored"
            self._planning.drift.append(Drift("topic", name, text))
            return None
        self._check_may_alter(name, wanted)
        growth = CALLS.update_partition_count(name, {"partitions_count": wanted.value})
        return Step(
            action="add_partitions",
            name=name,
            title=f"Add partitions to topic {name}: {old} -> {wanted.value}",
            facts={"topic_id": topic["topic_id"], "old": old, "new": wanted.value},
            changes=[growth],
            needs=[Right(Operation.ALTER, ResourceType.TOPIC, name)],
            run=partial(self._client.ask, growth),
        )

    def _check_may_alter(self, name: str, wanted: Placed[int]) -> None:
        """Check the permission to add partitions, because their route has no rehearsal."""
        if self._planning.is_dry_run or self._planning.is_unlimited:
            return
        if "ALTER" not in self._client.api.get_topic(name, include_authorized_operations=True)["authorized_operations"]:
            self._planning.problems.add(wanted.place, "adding partitions needs alter on the topic", is_denied=True)

    # -- settings

    def _configuration(self, name: str, topic: TopicData) -> Step | None:
        own = own_settings(self._settings.get(name) or self._client.api.list_topic_configs(name)["data"])
        wanted = self._wanted[name].settings
        unnamed = {key for key in own if key not in wanted or wanted[key].value is None}
        given = {key for key in unnamed & {MIN_IN_SYNC, STORAGE_ENABLE} if own[key] == self._of_new_topics.get(key)}
        changes, drift = compare({key: value for key, value in own.items() if key not in given}, wanted)
        self._planning.drift.extend(Drift("topic", name, text) for text in drift)
        if not changes:
            return None
        requests = [change.request() for change in changes]
        validate = partial(self._client.api.update_topic_config_batch, name, {"data": requests, "validate_only": True})
        # What a tiered topic accepts also depends on where its records are.
        shape = (name if has_remote_storage(own) else None, *own.items(), *changes)
        self._planning.rehearse(lambda: self._rehearse_once(shape, validate))
        return Step(
            action="configure_topic",
            name=name,
            title=f"Change topic {name}",
            lines=[change.line() for change in changes],
            facts={"topic_id": topic["topic_id"], "changes": [change._asdict() for change in changes]},
            changes=[alteration("topic", name, requests)],
            needs=[Right(Operation.ALTER_CONFIGS, ResourceType.TOPIC, name)],
            run=partial(alter_configs, self._client, "topic", name, requests),
        )

    @cached_property
    def _of_new_topics(self) -> dict[str, str]:
        """The settings that the cluster stores in a new topic by itself. They count as defaults, and are no drift."""
        try:
            broker_id = next(row["broker_id"] for row in list_brokers(self._client) if not row["is_fenced"])
            rows = {row["name"]: row for row in self._client.api.list_broker_configs(broker_id)["data"]}
        except RequestFailure as failure:
            if failure.exit_code is not ExitCode.DENIED:
                raise
            return {}
        settings = {}
        if rows["log.remote.storage.enable"]["value"] == "true":
            settings[STORAGE_ENABLE] = "true"
        if rows["default.replication.factor"]["value"] == str(GROWING) and rows[MIN_IN_SYNC]["is_default"]:
            settings[MIN_IN_SYNC] = str(GROWN_MIN_IN_SYNC_REPLICAS)
        return settings
