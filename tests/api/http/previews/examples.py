"""An example of each consequence that a setting or a route declares, and the cluster in which they have it."""

from typing import Any, NamedTuple

C = "/v3/clusters/-"
QUEUE = "mails"
TOPICS = {
    "jobs": {},
    "state": {"cleanup.policy": "compact", "min.compaction.lag.ms": "60000", "flush.messages": "5"},
    "guarded": {
        "deletion.protection": "true",
        "min.insync.replicas": "2",
        "retention.jobs": "true",
        "confluent.key.schema.validation": "true",
        "confluent.value.schema.validation": "true",
        "schema.validation.payload": "true",
    },
    "waiting": {"retention.ms": "86400000", "retention.waits": "true"},
    "copy": {"mirror.source": "elsewhere", "retention.bytes": "1000000", "retention.jobs": "true"},
    "limited": {"cleanup.policy": "compact,delete", "retention.ms": "86400000"},
    "dlq.compacted": {"cleanup.policy": "compact"},
}
GROUPS = {"ordered": {"share.order": "key"}, "bare": {"errors.deadletterqueue.topic.name": ""}}


def preparations():
    """Yield the requests that make the topics, a queue with three jobs in `jobs`, and the groups."""

    def rows(settings):
        return [{"name": name, "value": value} for name, value in settings.items()]

    for name, settings in TOPICS.items():
        yield "POST", "/topics", {"topic_name": name, "partitions_count": 1, "configs": rows(settings)}
    for name, settings in GROUPS.items():
        yield "POST", f"/groups/{name}/configs:alter", {"data": rows(settings)}
    yield "PUT", f"/share-groups/{QUEUE}", {"topics": ["jobs", "waiting", "limited"]}
    for _ in range(3):
        yield "POST", "/topics/jobs/records", {"value": {"type": "STRING", "data": "job"}}


class Setting(NamedTuple):
    kind: str
    owner: str
    name: str
    value: str | None
    words: str
    """A part of a sentence that the change must have."""

    def change(self):
        paths = {"topic": f"topics/{self.owner}/configs", "group": f"groups/{self.owner}/configs"}
        row = (
            {"name": self.name, "operation": "DELETE"}
            if self.value is None
            else {"name": self.name, "value": self.value}
        )
        return {
            "method": "POST",
            "path": f"{C}/{paths.get(self.kind, 'broker-configs')}:alter",
            "body": {"data": [row]},
        }


# fmt: off
SETTINGS = [Setting(*row) for row in (
    ("topic", "jobs", "retention.ms", "2592000000", "topic jobs can lose the unfinished jobs of queue mails"),
    ("topic", "jobs", "retention.ms", "30", "Queue mails will lose 3 unfinished jobs"),
    ("topic", "guarded", "retention.ms", "30", "deleted after only 30 ms"),
    ("topic", "guarded", "retention.ms", "3600000", "from 7 days to 1 hour"),
    ("topic", "waiting", "retention.waits", None, "topic waiting can lose the unfinished jobs of queue mails"),
    ("topic", "jobs", "retention.bytes", "1000000", "retention.bytes waits for no queue"),
    ("topic", "dlq.mails", "retention.ms", "2592000000", "can lose the dead letters of queue mails"),
    ("topic", "jobs", "cleanup.policy", "compact", "Queue mails will lose up to 3 unfinished jobs"),
    ("topic", "dlq.mails", "cleanup.policy", "compact", "dead letters with the same key will replace each other"),
    ("topic", "dlq.compacted", "errors.deadletterqueue.group.enable", "true", "will replace each other"),
    ("topic", "dlq.mails", "errors.deadletterqueue.group.enable", "false", "no longer write the dead letters"),
    ("topic", "jobs", "retention.queue", "other", "There is no queue other"),
    ("topic", "guarded", "retention.jobs", "false", "will delete its jobs unrun"),
    ("topic", "limited", "segment.ms", "1000", "segments close sooner"),
    ("topic", "limited", "max.compaction.lag.ms", "1000", "compaction acts sooner"),
    ("topic", "limited", "delete.retention.ms", "1000", "A job without a value is a tombstone"),
    ("topic", "limited", "message.timestamp.type", "LogAppendTime", "goes by timestamps"),
    ("topic", "jobs", "min.insync.replicas", "5", "the failure of one node can stop the writes to topic jobs"),
    ("topic", "state", "delete.retention.ms", "1", "tombstones after 1 ms instead of 1 day"),
    ("topic", "state", "min.compaction.lag.ms", "0", "replaced records after 0 ms instead of 1 minute"),
    ("topic", "guarded", "confluent.key.schema.validation", None, "do not fit a schema"),
    ("topic", "guarded", "confluent.value.schema.validation", "false", "do not fit a schema"),
    ("topic", "guarded", "schema.validation.payload", "false", "do not fit a schema"),
    ("topic", "jobs", "confluent.value.schema.validation", "true", "can't write to topic jobs"),
    ("topic", "guarded", "deletion.protection", None, "topic guarded can be deleted"),
    ("topic", "guarded", "min.insync.replicas", "1", "falls from 2 to 1"),
    ("topic", "jobs", "flush.messages", "1000", "a power failure can lose"),
    ("topic", "jobs", "unclean.leader.election.enable", "true", "can become the leader"),
    ("topic", "jobs", "max.message.bytes", "1000", "exceed max.message.bytes=1 kB"),
    ("topic", "copy", "mirror.source", None, "never follows its source again"),
    ("topic", "jobs", "remote.log.copy.disable", "true", "no copy in remote storage"),
    ("topic", "jobs", "remote.log.delete.on.disable", "true", "can then delete the records"),
    ("group", "mails", "errors.deadletterqueue.topic.name", "", "queue mails drops its failed jobs"),
    ("group", "mails", "errors.deadletterqueue.topic.name", "dlq.compacted", "can lose dead letters of queue mails"),
    ("group", "mails", "errors.deadletterqueue.copy.record.enable", "false", "will lack the key and the value"),
    ("group", "bare", "share.delivery.count.limit", "2", "after 2 instead of 5 attempts"),
    ("group", "mails", "share.auto.offset.reset", "latest", "from before its start are skipped"),
    ("group", "ordered", "share.order", "none", "lose their order"),
    ("group", "mails", "share.isolation.level", "read_uncommitted", "jobs of aborted transactions"),
    ("group", "mails", "share.renew.acknowledge.enable", "false", "no longer renew their locks"),
    ("group", "billing", "consumer.stuck.timeout.ms", "-1", "no longer reports a stuck consumer"),
    ("broker", "", "log.retention.bytes", "1000000", "can lose the unfinished jobs of queue mails"),
    ("broker", "", "log.retention.ms", "30", "The default retention.ms changes from 7 days to 30 ms"),
    ("broker", "", "log.cleaner.backoff.ms", "10", "a compacted topic can lose the unfinished jobs of queue mails"),
    ("broker", "", "min.insync.replicas", "3", "the failure of one node can stop the writes to each topic"),
    ("broker", "", "controller.quorum.wanted.voters", "1", "The number of voters falls to 1"),
    ("broker", "", "controller.quorum.wanted.voters", "0", "no longer replaces a lost voter"),
    ("broker", "", "auto.replica.moves", "off", "no longer replaces the replicas"),
    ("broker", "", "group.share.presets.enable", "false", "will skip the jobs that wait"),
    ("broker", "", "log.scrub.max.bytes.per.second", "0", "Without the scrub"),
    ("broker", "", "log.dir.shared.percent", "0", "can then fill a disk"),
    ("broker", "", "slow.disk.handover.enable", "false", "A slow disk"),
    ("broker", "", "producer.id.expiration.ms", "1000", "can be stored twice"),
    ("broker", "", "max.connections", "5", "more connections"),
)]
# fmt: on


class Request(NamedTuple):
    line: str
    """The method and the path, which is relative to the cluster's unless it begins with two slashes."""
    body: Any
    words: str
    command: str | None = None
    file: str | None = None
    """A file with which `kraft apply` makes the same change."""

    def change(self):
        method, path = self.line.split(" ")
        return {"method": method, "path": path[1:] if path.startswith("//") else C + path, "body": self.body or {}}


def acl(principal, operation, permission, resource_type="TOPIC", name="jobs"):
    resource = {"resource_type": resource_type, "resource_name": name, "pattern_type": "LITERAL"}
    return resource | {"principal": f"User:{principal}", "host": "*", "operation": operation, "permission": permission}


ALICE_READS = acl("alice", "READ", "ALLOW")
ADMIN_ALTERS = acl("alice", "ALTER", "ALLOW", "CLUSTER", "kafka-cluster")
HIDING_DENY = acl("alice", "DESCRIBE", "DENY", "CLUSTER", "kafka-cluster")
_PARTITION = {"topic_name": "jobs", "partition_id": 0}
_SKIP = {"offsets": [_PARTITION | {"offset": 3, "skipped_count": 3, "replayed_count": 0, "dead_count": 0}]}
_REPLAY = {"offsets": [_PARTITION | {"offset": 0, "skipped_count": 0, "replayed_count": 1}]}
_NO_LETTERS = {"errors.deadletterqueue.topic.name": ""}
_ALTERED = {"data": [{"name": "max.connections", "value": "5"}]}
_ALICE_ACLS = (
    "resource_type=TOPIC&resource_name=jobs&pattern_type=LITERAL&principal=User:alice&operation=READ&permission=ALLOW"
)

# fmt: off
REQUESTS = {name: Request(*row) for name, row in {
    "createKafkaTopic": (
        "POST /topics", {"topic_name": "new", "configs": [{"name": "retention.ms", "value": "30"}]}, "after only 30 ms",
        "topic create new -c retention.ms=30", '[topics.new]\n"retention.ms" = 30',
    ),
    "updatePartitionCountKafkaTopic": (
        "PATCH /topics/jobs", {"partitions_count": 2}, "Keys will move",
        "topic add-partitions jobs -p 2", "[topics.jobs]\npartitions = 2",
    ),
    "deleteKafkaTopic": ("DELETE /topics/jobs", None, "1 scheduled record will never be", "topic delete jobs"),
    "trimKafkaPartition": (
        "POST /topics/jobs/partitions/0/records:trim", {"before_offset": 2}, "will lose 2 unfinished jobs",
        "topic trim jobs -o 2",
    ),
    "updateKafkaTopicConfigBatch": (
        "POST /topics/jobs/configs:alter", {"data": [{"name": "flush.messages", "value": 9}]}, "a power failure",
    ),
    "updateKafkaTopicConfig": ("PUT /topics/state/configs/flush.messages", {"value": "9"}, "a power failure"),
    "deleteKafkaTopicConfig": ("DELETE /topics/guarded/configs/deletion.protection", None, "can be deleted"),
    "updateKafkaGroupConfigBatch": (
        "POST /groups/ordered/configs:alter", {"data": [{"name": "share.order", "value": "none"}]}, "lose their order",
    ),
    "updateKafkaGroupConfig": ("PUT /groups/ordered/configs/share.order", {"value": "none"}, "lose their order"),
    "deleteKafkaGroupConfig": ("DELETE /groups/ordered/configs/share.order", None, "lose their order"),
    "updateKraftNamedGroupConfigs": (
        "POST /group-configs:alter", {"group_id": "ordered", "data": [{"name": "share.order", "value": "none"}]},
        "lose their order",
    ),
    "declareKraftShareGroup": (
        "PUT /share-groups/mails", {"topics": ["jobs"], "configs": _NO_LETTERS}, "drops its failed jobs",
    ),
    "updateKafkaBrokerConfigs": ("POST /brokers/1/configs:alter", _ALTERED, "to node 1 than max.connections=5"),
    "updateKafkaBrokerConfig": ("PUT /brokers/1/configs/max.connections", {"value": 5}, "more connections"),
    "deleteKafkaBrokerConfig": ("DELETE /brokers/1/configs/max.connections.per.ip", None, "more connections"),
    "updateKafkaClusterConfigs": ("POST /broker-configs:alter", _ALTERED, "to the nodes than max.connections=5"),
    "updateKafkaClusterConfig": ("PUT /broker-configs/log.flush.interval.messages", {"value": 9}, "a power failure"),
    "deleteKafkaClusterConfig": ("DELETE /broker-configs/log.dir.shared.percent", None, "can then fill a disk"),
    "updateKraftKeeping": ("PUT /keeping", {"wanted_voters": 1}, "voters falls to 1", "quorum keep 1"),
    "addKraftVoter": ("PUT /quorum/voters/3", None, "no longer replaces a lost voter", "quorum add 3"),
    "removeKraftVoter": ("DELETE /quorum/voters/3", None, "voters falls to 2", "quorum remove 3"),
    "recoverKraftQuorum": ("POST /quorum:recover", {"lost_node_ids": [2, 3]}, "only the lost nodes have"),
    "updateKraftMetadataVersion": ("PUT /metadata-version", {"version": 99}, "can't roll back"),
    "updateKraftUserPassword": (
        "PUT /users/alice/password", {"password": ""}, "old password of alice stops", "user password alice --random",
    ),
    "deleteKraftUser": ("DELETE /users/alice", None, "alice loses 2 ACLs", "user delete alice"),
    "electKafkaLeaders": (
        "POST /partitions:elect-leaders", {"election": "UNCLEAN", "partitions": [_PARTITION]}, "An unclean election",
    ),
    "updateKafkaReassignment": ("PUT /topics/jobs/partitions/0/reassignment", {"replicas": [1]}, "3 replicas to 1"),
    "updateKafkaReassignments": (
        "POST /partitions:reassign", {"reassignments": [_PARTITION | {"replicas": [1]}]}, "3 replicas to 1",
        "partition move jobs -r 1",
    ),
    "repairReplicas": (
        "POST /topics/jobs/partitions/0/replicas:repair",
        {"accept_loss": {"partition_epoch": 0, "offset": 1, "next_offset": 2}}, "given up for good",
    ),
    "retryKraftShareGroupDeadLetters": (
        "POST /share-groups/mails/dead-letters:retry", {"discard": True}, "can no longer be retried",
        "group retry mails --discard",
    ),
    "cancelKraftShareGroupRef": (
        "POST /share-groups/mails/jobs:cancel-ref", {"ref": "jobs:0:0:5f1c09a2be37d846"}, "leaves no dead letter",
        "group cancel mails --ref jobs:0:0:5f1c09a2be37d846",
    ),
    "restoreKraftShareGroupOffsets": ("POST /share-groups/mails/offsets:restore", None, "never run"),
    "restoreKraftNamedShareGroup": ("POST /share-groups:restore", None, "never run"),
    "resetKraftShareGroupOffsets": (
        "POST /share-groups/mails/offsets:reset", _SKIP, "skips up to 3 unfinished jobs", "group seek mails --to end",
    ),
    "resetKafkaConsumerGroupOffsets": (
        "POST /consumer-groups/billing/offsets:reset", _REPLAY, "reads up to 1 record again",
        "group seek billing --to start",
    ),
    "deleteKraftShareGroup": ("DELETE /share-groups/mails", None, "has 3 unfinished jobs", "group delete mails"),
    "deleteKafkaConsumerGroup": ("DELETE /consumer-groups/billing", None, "2 unread records", "group delete billing"),
    "commitKafkaConsumerGroupOffsets": ("POST /consumer-groups/billing/offsets:commit", None, "skips the records"),
    "commitKraftNamedGroupOffsets": ("POST /consumer-groups:commit", None, "skips the records"),
    "copyKraftGroupOffsets": ("POST /group-offsets:copy", None, "skips the records"),
    "deleteKafkaConsumerGroupOffsets": (
        "POST /consumer-groups/billing/offsets:delete", {"partitions": [{"topic_name": "jobs", "partition_id": 0}]},
        "1 of these partitions, and 2 unread records", "group delete billing -t jobs",
    ),
    "updateKraftAccessControl": ("PUT /access-control", {"control": "off"}, "may do everything", "acl enforce off"),
    "createKafkaAcls": (
        "POST /acls", acl("alice", "READ", "DENY"), "restricts the ACL by which alice may read topic jobs.",
        "acl grant alice read jobs --deny",
    ),
    "batchCreateKafkaAcls": ("POST /acls:batch", {"data": [acl("*", "ALL", "DENY")]}, "A new deny restricts"),
    "pollConsumerInstance": ("GET //consumers/billing/instances/one/records", None, "moves group billing past"),
    "deleteKafkaAcls": (
        f"DELETE /acls?{_ALICE_ACLS}", None, "A permission of alice ends", "acl revoke alice read jobs",
        "[users.alice]\nallow = []",
    ),
    "updateKraftQuotas": (
        "POST /quotas:alter", {"data": [{"entity": {"user": "alice"}, "limits": {"producer_byte_rate": None}}]},
        "user alice is not unlimited: a more general quota of 1,000,000 applies", "quota delete alice",
    ),
    "confirmKraftPlaces": ("POST /remote-storage:confirm", None, "If this cluster is a copy", "cluster confirm"),
    "takeOverKraftStore": ("POST /remote-storage:take-over", None, "loses its remote storage"),
    "cancelKraftSchedule": (
        "DELETE /topics/jobs/schedules/task%3Atidy", None, "remove its cron from the code",
        "schedule cancel jobs task:tidy",
    ),
    "updateGlobalConfig": ("PUT //config", {"compatibility": "NONE"}, "Any schema can then be added"),
    "updateSubjectConfig": ("PUT //config/jobs-value", {"compatibility": "none"}, "added to subject jobs-value"),
    "updateGlobalMode": ("PUT //mode", {"mode": "READONLY"}, "can no longer add schemas"),
    "updateSubjectMode": ("PUT //mode/jobs-value", {"mode": "IMPORT"}, "can no longer add schemas"),
    "deleteSubjectConfig": (
        "DELETE //config/jobs-value", None, "added to subject jobs-value",
        "schema compatibility jobs-value --set default",
    ),
    "deleteSubjectMode": ("DELETE //mode/jobs-value", None, "can no longer add schemas to subject jobs-value"),
    "deleteSubjectVersion": ("DELETE //subjects/jobs-value/versions/1?permanent=true", None, "can't be decoded"),
    "deleteSubject": ("DELETE //subjects/jobs-value", None, "Its records stay readable", "schema delete jobs-value"),
    "abortKraftHangingTransaction": (
        "POST /topics/jobs/partitions/0/hanging-transactions:abort", {"producer_id": 7}, "will skip the records",
        "transaction abort --partition jobs-0 --producer-id 7",
    ),
    "abortKraftTransaction": ("POST /transactions/billing-1/abort", None, "it is fenced"),
}.items()}
# fmt: on
TESTED_ELSEWHERE = {"deleteKafkaBroker"}
"""It needs nodes whose files differ, as in `tests/cli/membership/`."""
