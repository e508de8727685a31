"""The routes for the cluster's health, and the probes for whether this node is alive, ready and caught up."""

import asyncio
from typing import Annotated, Final, Literal

from msgspec import UNSET, Meta, UnsetType

from api.http.access.needs import DESCRIBE_CLUSTER, NOTHING
from api.http.cluster.partition_outcomes import NamedPartition
from api.http.protocol.answers import Answer
from api.http.protocol.errors import RETRIABLE
from api.http.protocol.query import Query
from api.http.protocol.replies import Reply, json_reply
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import CLUSTER
from broker.health.cluster_health import Health
from broker.health.conditions import Condition, Finding, Severity
from metadata.remote.remote_state import RemoteState
from metadata.topic_names import is_internal
from runtime.background.backoff import poll_until

NAMED_DEFAULT: Final = 100
NAMED_MAX: Final = 10_000
CHECKS_WAIT_S: Final = 1.5
"""How long an answer waits for checks that have not run yet. Clients give a node a few seconds to answer."""
CHECKS_POLL_S: Final = 0.02


class HealthQuery(Query):
    limit: Annotated[int, Meta(ge=0, le=NAMED_MAX)] = NAMED_DEFAULT
    """The maximum number of partitions in each list of the response."""


class StoreData(Answer):
    """The state of the cluster's remote storage, which tiered topics use."""

    checkpoint: int | None
    """The number of the newest checkpoint. Null if none has been written yet."""
    checkpoint_age_ms: int | None
    """The age of the newest checkpoint. If the whole cluster were lost, the changes of this time would be lost too."""
    size_bytes: int
    """The size of the records in remote storage."""
    waiting_bytes: int
    """The size of the records in tiered topics that are not uploaded to remote storage yet."""


class ConditionData(Answer):
    """One reason or notice, with the name of its condition."""

    name: str
    """The name of the condition, such as `disk_full`. It stays the same in later releases."""
    severity: Severity
    """`critical` and `warning` make the cluster unhealthy, and `notice` does not."""
    message: str
    """The same sentence as in `reasons` or `notices`."""
    recipe: str
    """The path of the condition's runbook. To open it at a node, replace `docs/` by `/console/manual/`."""
    subject: str | UnsetType = UNSET
    """The first group that a `group_` condition names, or the setting of `access_settings_differ`."""


class HealthData(Answer, tag_field="kind", tag="KraftHealth"):
    """The cluster's health. Each count covers all partitions, but each list names only the first `limit` of them."""

    cluster_id: str
    healthy: bool
    reasons: list[str]
    """Sentences that say what is wrong, and what to do about it.

    If nothing is known to be wrong but a check has not run yet, each sentence begins with `not known yet: `.
    """
    notices: list[str]
    """Sentences on what an operator should know although nothing is wrong now, such as records that are set aside."""
    conditions: list[ConditionData]
    """All reasons and notices, with names that a program can rely on."""
    keeping: list[str]
    """Sentences on the cluster's automatic repair of voters and replicas.

    They say what the cluster is moving or waiting for and why, and what it would need to survive the loss of a node.
    """
    brokers_count: int
    fenced_brokers: list[int]
    draining_brokers: list[int]
    topics_count: int
    partitions_count: int
    internal_topics_count: int
    """How many of the topics are internal, such as `__consumer_offsets`."""
    internal_partitions_count: int
    leaderless_partitions_count: int
    leaderless_partitions: list[NamedPartition]
    under_replicated_partitions_count: int
    under_replicated_partitions: list[NamedPartition]
    under_min_isr_partitions_count: int
    under_min_isr_partitions: list[NamedPartition]
    """The partitions with fewer in-sync replicas than writes with `acks=all` need."""
    at_min_isr_partitions_count: int
    at_min_isr_partitions: list[NamedPartition]
    """The partitions with exactly as many in-sync replicas as writes with `acks=all` need."""
    reassigning_partitions_count: int
    reassigning_partitions: list[NamedPartition]
    offline_replicas_count: int
    """How many replicas are on fenced brokers."""
    one_machine_partitions_count: int
    one_machine_partitions: list[NamedPartition]
    """The partitions whose replicas are all on one machine, although brokers on other machines are online."""
    remote_storage: StoreData | None
    """The state of tiered storage. Null while no topic is tiered."""


class Liveness(Answer):
    status: Literal["alive"] = "alive"


class Readiness(Answer):
    ready: bool
    reasons: list[str]
    """Why the node is not ready."""
    needs_recovery: bool | UnsetType = UNSET
    """True if the node will not become ready until an operator restores newer metadata, or recovers the quorum."""
    error_code: int | UnsetType = UNSET
    message: str | UnsetType = UNSET


async def _settled_health(context: Context) -> tuple[Health, list[str]]:
    """Return the cluster's health, and the checks that have not run yet (H4).

    Such checks take about a second after a start or a failover. So if nothing else is wrong, wait a moment for them.
    """
    node = context.node
    pending_reasons = context.node.reporter.pending_reasons
    health = node.health()
    deadline_s = asyncio.get_running_loop().time() + CHECKS_WAIT_S
    if not health.healthy or not pending_reasons():
        return health, []
    await poll_until(lambda: not pending_reasons() or context.is_draining, CHECKS_POLL_S, deadline_s=deadline_s)
    return node.health(), pending_reasons()


@route("GET", CLUSTER + "/health", "getKraftHealth", needs=DESCRIBE_CLUSTER)
async def get_health(context: Context, query: HealthQuery) -> HealthData:
    """Show whether the cluster is healthy, and what to do if it is not.

    `GET /v3/clusters/{cluster_id}/partitions?state=` lists all partitions in a state, in pages.
    """
    health, pending = await _settled_health(context)
    unknown = [Finding(Condition.NOT_KNOWN_YET, text) for text in pending] if health.healthy else []
    image = context.node.image
    internal = [topic for topic in image.topics.values() if is_internal(topic)]

    def first(partitions: list[tuple[str, int]]) -> list[NamedPartition]:
        return [NamedPartition(topic, partition) for topic, partition in partitions[: query.limit]]

    return HealthData(
        cluster_id=context.node.cluster_id,
        healthy=health.healthy and not pending,
        reasons=health.reasons or pending,
        notices=health.notices,
        conditions=[
            ConditionData(
                name=condition.label,
                severity=condition.severity,
                message=text,
                recipe=condition.recipe,
                subject=subject or UNSET,
            )
            for condition, text, subject in (*unknown, *health.findings)
        ],
        keeping=health.keeping,
        brokers_count=len(image.brokers),
        fenced_brokers=health.fenced_brokers,
        draining_brokers=sorted(b.broker_id for b in image.brokers.values() if b.in_controlled_shutdown),
        topics_count=len(image.topics),
        partitions_count=sum(len(topic.partitions) for topic in image.topics.values()),
        internal_topics_count=len(internal),
        internal_partitions_count=sum(len(topic.partitions) for topic in internal),
        leaderless_partitions_count=len(health.leaderless),
        leaderless_partitions=first(health.leaderless),
        under_replicated_partitions_count=len(health.under_replicated),
        under_replicated_partitions=first(health.under_replicated),
        under_min_isr_partitions_count=len(health.under_min_in_sync),
        under_min_isr_partitions=first(health.under_min_in_sync),
        at_min_isr_partitions_count=len(health.at_min_in_sync),
        at_min_isr_partitions=first(health.at_min_in_sync),
        reassigning_partitions_count=len(health.reassigning),
        reassigning_partitions=first(health.reassigning),
        offline_replicas_count=len(health.offline_replicas),
        one_machine_partitions_count=len(health.on_one_machine),
        one_machine_partitions=first(health.on_one_machine),
        remote_storage=_store_data(image.remote, health.bytes_waiting_for_store, context.node.clock.wall_ms()),
    )


def _store_data(remote: RemoteState, waiting_bytes: int | None, now_ms: int) -> StoreData | None:
    if waiting_bytes is None:
        return None
    return StoreData(
        checkpoint=None if remote.checkpoint is None else remote.checkpoint.number,
        checkpoint_age_ms=None if remote.checkpoint is None else max(0, now_ms - remote.checkpoint_ms),
        size_bytes=sum(uploaded.size_bytes for topic in remote.topics.values() for uploaded in topic.values()),
        waiting_bytes=waiting_bytes,
    )


@route("GET", "/healthz", "getLiveness", needs=NOTHING)
async def get_alive() -> Liveness:
    """Check that the node is alive (liveness probe)."""
    # Nothing else is checked, because a restart would not help a node that waits for other nodes.
    return Liveness()


@route("GET", "/readyz", "getReadiness", needs=NOTHING, other_status=503)
async def get_ready(context: Context) -> Reply[Readiness]:
    """Check whether the node can serve clients (readiness probe)."""
    return _readiness_reply(context, context.node.readiness())


@route("GET", "/caughtupz", "getCaughtUp", needs=NOTHING, other_status=503)
async def get_caught_up(context: Context) -> Reply[Readiness]:
    """Check whether the node is ready and has caught up, as a rolling restart requires."""
    return _readiness_reply(context, context.node.reasons_not_caught_up())


def _readiness_reply(context: Context, reasons: list[str]) -> Reply[Readiness]:
    if not reasons:
        return json_reply(Readiness(ready=True, reasons=[]))
    message = f"not ready: {'; '.join(reasons)}"
    needs_recovery = context.node.reporter.needs_recovery or UNSET
    answer = Readiness(
        error_code=RETRIABLE, message=message, ready=False, reasons=reasons, needs_recovery=needs_recovery
    )
    return json_reply(answer, status=503, headers={"Retry-After": "1"})
