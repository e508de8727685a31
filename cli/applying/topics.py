"""Plans topics: new ones, their settings, and more partitions.

A list leaves out what the user may not see. So a topic counts as missing only if the cluster says that it could be
created or does not exist, or if nothing is hidden from this user.
"""

from collections.abc import Callable, Collection, Hashable, Iterator, Mapping, Sequence
from functools import cached_property, partial
from shlex import quote
from typing import Final, NamedTuple

from cli.applying.plan import Drift, Planning, Right, Step
from cli.applying.settings import Change, compare, own_settings
from cli.applying.wanted import Placed, WantedTopic
from cli.client.cluster_partitions import is_internal, list_brokers
from cli.client.concurrent_requests import ask_each
from cli.client.configs import alter_configs
from cli.client.http_client import HttpClient, RequestFailure
from cli.client.ordered_queues import lost_order_text, ordered_queues
from cli.client.queue_retention import new_topic_losses
from cli.client.setting_losses import topic_setting_losses
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.rendering import count
from cli.topic import CONFIGS_PAGE
from kraft_log.api_types import NewTopic, TopicConfigData, TopicData
from metadata.access.acls import Operation, ResourceType
from metadata.image import LATEST_METADATA_VERSION
from metadata.keeping import GROWING, GROWN_MIN_IN_SYNC_REPLICAS
from metadata.remote.topic_rules import STORAGE_ENABLE, has_remote_storage, is_compacted
from metadata.retention_changes import keeps_less, stops_waiting
from metadata.topic_configs import (
    MIN_IN_SYNC,
    RETENTION_QUEUE,
    RETENTION_WAITS,
    in_force,
    retention_of,
    retention_waits,
)

SINGLE_READS_MAX: Final = 50
"""For more topics than this, the settings of all topics are listed."""
_KEPT_BY_COMPACTION: Final = {"delete.retention.ms": "tombstones", "min.compaction.lag.ms": "replaced records"}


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
        self._defaults: dict[str, str] = {}

    def plan(self) -> TopicSteps:
        steps = TopicSteps([], [])
        if not self._wanted:
            return steps
        self._listed = {row["topic_name"]: row for row in self._client.api.list_topics()["data"]}
        self._check_collisions()
        if len(self._wanted.keys() & self._listed.keys()) > SINGLE_READS_MAX:
            self._settings = read_settings(self._client, self._wanted)
        if any(self._grows(name, topic) for name, topic in self._listed.items()):
            queues = ordered_queues(self._client)
        else:
            queues = {}

        def plan_topic(name: str) -> list[Step]:
            with self._planning.problems.at(self._wanted[name].place):
                return self._steps(name, queues.get(name, ()))
            return []

        for of_topic in ask_each(self._client, plan_topic, self._wanted):
            for step in of_topic:
                (steps.creations if step.action == "create_topic" else steps.changes).append(step)
        return steps

    def _grows(self, name: str, topic: TopicData) -> bool:
        wanted = self._wanted[name].partitions if name in self._wanted else None
        return wanted is not None and wanted.value > topic["partitions_count"]

    def _check_collisions(self) -> None:
        """Find new names that collide, because a rehearsal does not know the other new topics."""
        taken = {name.replace(".", "_"): name for name in self._listed}
        for name, topic in self._wanted.items():
            if name not in self._listed and (other := taken.setdefault(name.replace(".", "_"), name)) != name:
                text = f"the name collides with {other}, because names that differ only in . and _ are one in metrics"
                self._planning.problems.add(topic.place, text)

    def _steps(self, name: str, queues: Sequence[str]) -> list[Step]:
        topic = self._listed.get(name)
        if topic is None and (creation := self._creation(name)) is not None:
            return [creation]
        topic = topic or self._client.api.get_topic(name)
        if is_internal(topic):
            raise Failure("this is an internal topic: leave it out")
        self._check_replicas(name, topic)
        return [step for step in (self._configuration(name, topic), self._growth(name, topic, queues)) if step]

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
        queue = settings.get(RETENTION_QUEUE)
        return Step(
            action="create_topic",
            name=name,
            title=f"Create topic {name}" + (f" with {' and '.join(counts)}" if counts else ""),
            lines=[change.line() for change in changes],
            facts={"partitions": partitions, "replication_factor": replicas, "settings": settings},
            warnings=self._planning.losses(partial(new_topic_losses, self._client, name, queue)) if queue else (),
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

    def _growth(self, name: str, topic: TopicData, queues: Sequence[str]) -> Step | None:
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
        moves = "Keys will move: new records of a key may go to another partition than its old records."
        return Step(
            action="add_partitions",
            name=name,
            title=f"Add partitions to topic {name}: {old} -> {wanted.value}",
            facts={"topic_id": topic["topic_id"], "old": old, "new": wanted.value},
            warnings=[lost_order_text(queues) or moves],
            needs=[Right(Operation.ALTER, ResourceType.TOPIC, name)],
            run=partial(self._client.api.update_partition_count, name, {"partitions_count": wanted.value}),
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
        losses = self._losses(name, own, changes)
        return Step(
            action="configure_topic",
            name=name,
            title=f"Change topic {name}",
            lines=[change.line() for change in changes],
            facts={"topic_id": topic["topic_id"], "changes": [change._asdict() for change in changes]},
            is_destructive=bool(losses),
            warnings=losses,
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

    def _losses(self, name: str, own: Mapping[str, str], changes: Sequence[Change]) -> list[str]:
        """Return what the changes delete, now or later. The node counts only where something may be lost."""
        if not self._defaults:
            self._defaults = _inherited(self._client.api.list_topic_configs(name)["data"])
        changed = {**own, **{change.name: change.new for change in changes}}
        after = {key: value for key, value in changed.items() if value is not None}
        old, new = (retention_of(settings, self._defaults) for settings in (own, after))
        is_shorter = keeps_less(old, new)
        names_queue = after.get(RETENTION_QUEUE, "") not in ("", own.get(RETENTION_QUEUE))
        losses = []
        if is_shorter or names_queue or stops_waiting(old | _waiting(own), new | _waiting(after)):
            requests = [change.request() for change in changes]
            losses = self._planning.losses(partial(topic_setting_losses, self._client, name, requests))
        if not losses and (is_shorter or names_queue):
            losses.append("No record is deleted now, but the topic will keep less than before.")
        return [*losses, *_unpreviewed_losses(own, after, self._defaults)]


def _inherited(rows: Sequence[TopicConfigData]) -> dict[str, str]:
    """Return the values that apply to a topic without settings of its own."""
    return {
        row["name"]: synonym["value"]
        for row in rows
        for synonym in reversed(row["synonyms"])
        if synonym["source"] != "DYNAMIC_TOPIC_CONFIG"
    }


def _waiting(settings: Mapping[str, str]) -> dict[str, str]:
    return {RETENTION_WAITS: "true" if retention_waits(settings, LATEST_METADATA_VERSION) else "false"}


def _unpreviewed_losses(own: Mapping[str, str], after: Mapping[str, str], defaults: Mapping[str, str]) -> Iterator[str]:
    if has_remote_storage(own) and not has_remote_storage(after):
        yield "The topic's records in remote storage are deleted, also those that no disk has."
    for key, records in _KEPT_BY_COMPACTION.items() if is_compacted(after, defaults) else ():
        if int(in_force(key, after, defaults)) < int(in_force(key, own, defaults)):
            yield f"Compaction deletes {records} sooner, because {key} falls."
