"""Each alert rule of the manual fires on its bad day and on no other, according to `promtool test rules`.

A story changes the series of a healthy cluster of three nodes, and names every alert that may ever fire in it. A series
is a function from the minute to a value, or to None while the series is absent.
"""

import re

import pytest

from broker.health.conditions import CONDITIONS, FOUND_BY_COMMAND
from tests.api.http.harness.rule_tests import RULES, run_promtool

NODES = (1, 2, 3)
LONG_AGO_S = -100_000
START = "kraft_node_start_time_seconds"
CONTROLLER = "kafka_controller_kafkacontroller_activecontrollercount"
UNDER_REPLICATED = "kafka_server_replicamanager_underreplicatedpartitions"
FAILED_JOBS = "kraft_share_group_failed_jobs_total"
STUCK = "kraft_consumer_group_stuck_partitions"
RELAY = "kraft_work_database_silence_seconds"
QUEUE = {"sharegroup": "q", "topic": "t"}
WITH_OWN_ALERT = {"no_leader", "too_few_in_sync", "under_replicated", "transaction_hangs", "disk_slow", "follower_slow"}
WITH_OWN_ALERT |= {"certificate_expires", "certificate_expires_notice", "group_stuck", "group_gone"}
WITH_OWN_ALERT |= {"group_inbox_overdue"}


class Story:
    def __init__(self, *alerts, minutes=25):
        self.alerts = {f"Kraft{name}" for name in alerts}
        self.minutes = minutes
        self.series = {}
        self.conditions = set()
        """The conditions that the alerts must name."""
        self.is_down = lambda node, minute: False
        self.keeps_targets = True
        """Whether Prometheus keeps the target of a node that is down. In Kubernetes, the next pod is another target."""
        self.release = {}
        """The labels that Prometheus adds to the pods of a release of the chart."""
        self.neighbours = []
        for node in NODES:
            self.add("up", 1, node).add("kraft_quorum_term", 1, node).add(CONTROLLER, node == 1, node)
            self.add(START, LONG_AGO_S, node, node_id=node)

    def add(self, name, value, node=1, **labels):
        self.series[name, node, *labels.items()] = value if callable(value) else lambda _: value
        return self

    def condition(self, name, value, node=1, *, is_named=True):
        row = CONDITIONS[name]
        self.conditions |= {row.label} if is_named else set()
        return self.add("kraft_health_condition", value, node, condition=row.label, severity=row.severity)

    def down(self, is_down, *, keeps_targets=True):
        self.is_down, self.keeps_targets = is_down, keeps_targets
        return self

    def beside(self, other, **differences):
        """Make both clusters releases of the chart in one job, whose labels have only these differences."""
        self.release = {"namespace": "shop", "app_kubernetes_io_instance": "kraft"}
        other.release, other.minutes = self.release | differences, self.minutes
        self.neighbours.append(other)
        return self

    def input_series(self):
        another_program = {"series": 'up{job="c",instance="other"}', "values": f"0x{2 * self.minutes + 1}"}
        return [another_program, *(row for at, one in enumerate([self, *self.neighbours]) for row in one.rows(at))]

    def rows(self, cluster):
        steps, rows = range(2 * self.minutes + 1), {}
        for (name, node, *labels), value_at in self.series.items():
            for step in steps:
                value, instance = value_at(minute := step / 2), node
                if self.is_down(node, minute):
                    value = 0 if name == "up" and self.keeps_targets else None
                if not self.keeps_targets:
                    instance = f"{node}-{self.series[START, node, ('node_id', node)](minute)}"
                target = {"job": "c", "instance": f"{cluster}.{instance}"} | self.release
                pairs = ",".join(f'{key}="{text}"' for key, text in [*target.items(), *labels])
                if value is not None:
                    rows.setdefault(f"{name}{{{pairs}}}", ["stale"] * len(steps))[step] = str(float(value))
        return [{"series": name, "values": " ".join(values)} for name, values in rows.items()]

    def checks(self):
        for label, values in [("alertname", self.alerts), ("condition", self.conditions)]:
            firing = f'ALERTS{{alertstate="firing", {label}!=""}}'
            # No other alert may ever have fired, and the expected alerts must still fire, each with a severity.
            for expression in (f"last_over_time({firing}[1d])", firing.replace("}", ', severity!=""}')):
                yield {
                    "expr": f"group by ({label}) ({expression})",
                    "eval_time": f"{self.minutes}m",
                    "exp_samples": [{"labels": f'{{{label}="{value}"}}', "value": 1} for value in values],
                }


def rolling_restart(*, keeps_targets):
    """Each node is away for over four minutes, and the next stops before any scrape has seen the cluster whole."""
    stops = {1: 5, 2: 12, 3: 19}

    def in_handover(minute):
        return minute in stops.values()

    story = Story(minutes=45).down(lambda node, minute: 0 <= minute - stops[node] < 4.5, keeps_targets=keeps_targets)
    for node, stop in stops.items():
        start = stop + 4.5
        story.add(START, lambda minute, at=start: at * 60 if minute >= at else LONG_AGO_S, node, node_id=node)
        leads = {1: lambda minute: minute < 5 or minute > 19, 2: lambda m: 5 < m < 12, 3: lambda m: 12 < m < 19}[node]
        story.add(CONTROLLER, leads, node).add(UNDER_REPLICATED, lambda minute: 5 <= minute < 26, node)
        story.add("kraft_replica_dropouts_total", lambda minute: 9 * min(max(minute - 12, minute >= 5), 12), node)
        story.add("kraft_store_checkpoint_age_seconds", lambda minute: 60 * (minute if minute < 29 else 1), node)
        story.add("kraft_store_checkpoint_interval_seconds", 300, node)
        for name, holds in {
            "node_down": lambda minute: 5 <= minute < 24,
            "under_replicated": lambda minute: any(0 <= minute - at < 6 for at in stops.values()),
            "no_controller": lambda minute, at=start: in_handover(minute) or minute == at,
        }.items():
            story.condition(name, holds, node, is_named=False)
    return story


def every_condition():
    story = Story("Unwell", "NodeOutOfService", "Notice", "RecordsMayBeLost", minutes=11)
    for name, condition in CONDITIONS.items():
        if condition not in FOUND_BY_COMMAND and name != "hole_truncated":
            story.condition(name, 1, is_named=name not in {*WITH_OWN_ALERT, "records_lost"})
    return story


def near_every_limit():
    story = Story().add("kraft_certificate_expiry_time_seconds", 15 * 86400).add("kraft_requests_wait_seconds", 1)
    story.condition("node_overloaded_notice", 1, is_named=False)
    story.add("kraft_share_group_oldest_job_age_seconds", 900, **QUEUE).add("kafka_consumergroup_lag", 50_000)
    story.add("kraft_store_checkpoint_age_seconds", 7000).add("kraft_store_checkpoint_interval_seconds", 3600)
    story.add("kraft_work_outbox_oldest_age_seconds", 300).add("kraft_work_inbox_oldest_age_seconds", 900)
    story.add("kraft_log_directory_free_bytes", 11).add("kraft_log_directory_size_bytes", 100)
    story.add("kraft_replica_dropouts_total", lambda minute: 5000 * (minute > 5))
    story.add("kraft_follower_lag_seconds", lambda minute: 3 if minute == 5 else 1, follower=3, in_sync="true")
    story.add("kraft_follower_lag_seconds", 600, follower=3, in_sync="false")
    story.add("kraft_log_sync_seconds_count", lambda minute: minute)
    story.add("kraft_log_sync_seconds_sum", lambda minute: 0.1 * minute + 5 * (minute > 2))
    return story.condition("link_cut", lambda minute: minute in (3, 3.5, 9), is_named=False)


def paused_queue(*alerts, retention_s, age_s, until=99, minutes=12):
    """The queue's coordinator moves around minute 4, so that no node reports the queue then."""

    def reported(value, until=99):
        return lambda minute: None if 3 < minute < 5 or minute > until else value

    story = Story("Notice", *alerts, minutes=minutes).condition("queue_paused", 1)
    story.add("kraft_share_group_oldest_job_age_seconds", reported(age_s), **QUEUE)
    return story.add("kraft_share_group_retention_seconds", reported(retention_s, until), **QUEUE)


def at_times(minute):
    return minute % 2 == 0


def appearing(minute):
    return 1 if minute > 6 else None


def lasting(alert, name, value=1, *, minutes=2, **labels):
    return Story(alert, minutes=minutes).add(name, value, **labels)


STORIES = {
    "a slow follower": lasting("FollowerSlow", "kraft_follower_lag_seconds", 2, minutes=4, follower=3, in_sync="true"),
    "a rolling restart": rolling_restart(keeps_targets=True),
    "a rolling restart of pods": rolling_restart(keeps_targets=False),
    "nothing passes its limit": near_every_limit(),
    "every condition": every_condition(),
    "all nodes die": Story("ClusterAbsent", "NodeDown", minutes=7).down(lambda _, minute: minute > 1),
    "all pods vanish": Story("ClusterAbsent").down(lambda _, minute: minute > 1, keeps_targets=False),
    "no scrape has ever worked": Story("ClusterAbsent", minutes=3).down(lambda *_: True),
    "a node dies": Story("NodeDown", minutes=7).down(lambda node, minute: node == 2 and minute > 1),
    "a node comes and goes": Story("NodeDown").down(lambda node, minute: node == 2 and at_times(minute)),
    "a crashing pod is no rolling restart": Story("NodeKeepsRestarting", "UnderReplicated")
    .down(lambda *_: False, keeps_targets=False)
    .add(START, lambda minute: minute // 3 * 180, 2, node_id=2)
    .add(UNDER_REPLICATED, 1),
    "a restart leaves a replica behind": Story("UnderReplicated").add(START, 0, node_id=1).add(UNDER_REPLICATED, 1),
    "a restart hides no fault": Story("Unwell", minutes=4).add(START, 0, node_id=1).condition("port_blocked", 1),
    "faults come and go": Story("FaultKeepsReturning").condition("no_leader", at_times).condition("link_cut", at_times),
    "replicas drop out": lasting(
        "ReplicasKeepDroppingOut", "kraft_replica_dropouts_total", lambda m: m // 3, minutes=20
    ),
    "a certificate": lasting("CertificateExpires", "kraft_certificate_expiry_time_seconds", 13 * 86400),
    "no checkpoint": lasting("CheckpointOld", "kraft_store_checkpoint_age_seconds", 1000).add(
        "kraft_store_checkpoint_interval_seconds", 300
    ),
    "no leader": lasting("PartitionsWithoutLeader", "kafka_controller_kafkacontroller_offlinepartitionscount"),
    "too few replicas": lasting("WritesRefused", "kafka_server_replicamanager_underminisrpartitioncount"),
    "no controller": lasting("NoController", CONTROLLER, 0),
    "a disk fails": lasting("LogDirectoryFailed", "kafka_server_replicamanager_offlinereplicacount"),
    "an unclean election": lasting(
        "RecordsMayBeLost", "kafka_controller_controllerstats_uncleanleaderelections_total", lambda minute: minute > 1
    ),
    "a hole after a power failure": Story("HoleTruncated")
    .condition("records_lost", 1, is_named=False)
    .condition("hole_truncated", 1),
    "a transaction hangs": lasting("TransactionsHang", "kraft_transactions_hanging", cause="orphaned"),
    "a disk fills between runs of retention": Story("DiskAlmostFull")
    .add("kraft_log_directory_free_bytes", lambda minute: 12 - minute % 5)
    .add("kraft_log_directory_size_bytes", 100),
    "slow syncs come and go": Story("DiskSlow", minutes=35)
    .add("kraft_log_sync_seconds_sum", lambda minute: minute // 10 * 5)
    .add("kraft_log_sync_seconds_count", lambda minute: minute),
    "a slow disk": lasting("DiskTooSlow", "kraft_log_directory_slow"),
    "requests wait": lasting("RequestsWait", "kraft_requests_wait_seconds", 2),
    "requests wait at times": Story("RequestsWait").add("kraft_requests_wait_seconds", lambda m: 2 * at_times(m)),
    "a lag grows, with gaps": Story("ConsumerFallsBehind").add(
        "kafka_consumergroup_lag", lambda minute: None if at_times(minute) else 20_000 * minute
    ),
    "a stuck group moves to another coordinator": Story("ConsumerStuck", minutes=6)
    .add(STUCK, lambda minute: 1 if minute < 3 else None, 1, consumergroup="g", topic="t")
    .add(STUCK, lambda minute: 1 if minute > 4 else None, 2, consumergroup="g", topic="t")
    .condition("group_stuck", 1, is_named=False),
    "a service is gone": Story("ConsumerGone", minutes=6)
    .add("kraft_consumer_group_unattended_partitions", 1, 1, consumergroup="g", topic="t")
    .condition("group_gone", 1, is_named=False),
    "an inbox has parked records": Story("InboxOverdue", minutes=6)
    .add("kraft_consumer_group_inbox_overdue_partitions", 1, 1, consumergroup="g", topic="t")
    .add("kraft_consumer_group_inbox_overdue_partitions", 0, 1, consumergroup="well", topic="t")
    .condition("group_inbox_overdue", 1, is_named=False),
    "workers stop": lasting("JobOld", "kraft_share_group_oldest_job_age_seconds", 901, **QUEUE),
    "a paused queue has old jobs": paused_queue(retention_s=7200, age_s=3600),
    "a paused queue keeps its jobs for ever": paused_queue(retention_s=float("inf"), age_s=10**8),
    "a paused queue has used half of its retention": paused_queue("JobOld", retention_s=7200, age_s=3601),
    "a paused queue has a short retention": paused_queue("JobOld", retention_s=600, age_s=301),
    "a paused queue has a retention by size": paused_queue("JobOld", retention_s=None, age_s=901),
    "a resumed queue stays behind": paused_queue("JobOld", retention_s=7200, age_s=901, until=6),
    "the first dead letter": lasting("NewDeadLetters", FAILED_JOBS, appearing, minutes=8, end="dead", **QUEUE),
    "another dead letter": Story("NewDeadLetters").add(FAILED_JOBS, lambda m: 5 + (m > 20), end="dead", **QUEUE),
    "jobs expire": lasting("JobsLost", FAILED_JOBS, appearing, minutes=8, end="expired", **QUEUE),
    "jobs are lost during a gap": lasting(
        "JobsLost", FAILED_JOBS, lambda m: 1 if m < 9 else None if m < 40 else 2, minutes=45, end="dropped", **QUEUE
    ),
    "a recreated queue loses a job": lasting(
        "JobsLost", FAILED_JOBS, lambda m: 7 if m < 9 else m > 15, minutes=20, end="dropped", **QUEUE
    ),
    "a new Prometheus finds old failures": Story().add(FAILED_JOBS, 7, end="dropped", **QUEUE),
    "two healthy releases": Story()
    .beside(Story(), namespace="staging")
    .beside(Story(), app_kubernetes_io_instance="b"),
    "one of two releases vanishes": Story("ClusterAbsent")
    .down(lambda _, minute: minute > 1, keeps_targets=False)
    .beside(Story(), namespace="staging"),
    "a restart in another release hides nothing": lasting("UnderReplicated", UNDER_REPLICATED, minutes=12).beside(
        Story().add(START, 300, node_id=1), app_kubernetes_io_instance="b"
    ),
    "dead letters wait": lasting("DeadLettersWait", "kraft_share_group_dead_letters", minutes=16, **QUEUE),
    "a worker is unhealthy": lasting("WorkerUnhealthy", "kraft_work_healthy", 0, minutes=3),
    "no relay sends a row": lasting("OutboxRowOld", "kraft_work_outbox_oldest_age_seconds", 301),
    "the last relay is gone": Story("OutboxWithoutRelay").add(
        RELAY, lambda minute: 0 if minute < 5 else None, part="relay"
    ),
    "one of two relays is gone": Story()
    .add(RELAY, lambda minute: 0 if minute < 5 else None, part="relay")
    .add(RELAY, 0, node=2, part="relay"),
    "a record stays parked": lasting("InboxRecordParked", "kraft_work_inbox_oldest_age_seconds", 901),
}


def test_every_alert_has_a_story_and_names_only_conditions_that_exist():
    rules = RULES.read_text()
    assert {alert for story in STORIES.values() for alert in story.alerts} == set(re.findall(r"- alert: (\w+)", rules))
    assert CONDITIONS.keys() >= set("|".join(re.findall(r'condition[!=~]+"(.*?)"', rules)).split("|"))


@pytest.mark.ci
@pytest.mark.parametrize("name", STORIES)
def test_a_story_fires_its_alerts_and_no_others(tmp_path, name):
    run_promtool(tmp_path, STORIES[name], STORIES[name].checks())


@pytest.mark.regression
def test_old_failures_of_jobs_are_not_new_when_their_coordinator_moves(tmp_path):
    """No node reports the queue around minute 63, and two nodes report it around minute 71."""
    story = Story(minutes=130)
    for end in ("dead", "dropped"):
        story.add(FAILED_JOBS, lambda minute: None if 62 < minute < 70 else 7, 1, end=end, **QUEUE)
        story.add(FAILED_JOBS, lambda minute: 7 if 65 < minute < 73 else None, 2, end=end, **QUEUE)
    run_promtool(tmp_path, story, [{"expr": "last_over_time(ALERTS[69m])", "eval_time": "130m", "exp_samples": []}])


@pytest.mark.ci
@pytest.mark.parametrize("gap_minutes", [30, 200])
def test_old_failures_of_jobs_are_not_new_after_a_gap_in_the_scrapes(tmp_path, gap_minutes):
    story = Story(minutes=gap_minutes + 100).down(lambda _, minute: 0 < minute - 20 < gap_minutes)
    for end in ("dead", "dropped"):
        story.add(FAILED_JOBS, 7, end=end, **QUEUE)
    ever = 'last_over_time(ALERTS{sharegroup="q"}[1d])'
    run_promtool(tmp_path, story, [{"expr": ever, "eval_time": f"{story.minutes}m", "exp_samples": []}])


@pytest.mark.ci
@pytest.mark.parametrize("keeps_targets", [True, False])
def test_critical_alerts_do_not_resolve_when_the_last_node_dies(tmp_path, keeps_targets):
    story = Story().down(lambda node, minute: minute > (10 if node == 3 else 1), keeps_targets=keeps_targets)
    story.condition("no_controller", lambda minute: minute > 1, 3)
    firing = 'group by (alertname) (ALERTS{alertstate="firing", severity="critical"})'

    def check(minute, *names):
        samples = [{"labels": f'{{alertname="Kraft{name}"}}', "value": 1} for name in names]
        return {"expr": firing, "eval_time": f"{round(60 * minute)}s", "exp_samples": samples}

    before = [check(half / 2, "NoController", "Unwell") for half in range(10, 25)]
    between = [check(minute, "NoController", "Unwell", "ClusterAbsent") for minute in (12.5, 13)]
    run_promtool(tmp_path, story, [*before, *between, check(20, "ClusterAbsent")])
