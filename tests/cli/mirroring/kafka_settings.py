"""The settings that Apache Kafka has, as the `ConfigDef` of its `LogConfig` and `GroupConfig` lists them.

`tests/clients/test_kafka_settings.py` checks the settings of the newest Kafka, which it reads from its jars.
"""

_OF_ALL = """
    cleanup.policy compression.type delete.retention.ms file.delete.delay.ms flush.messages flush.ms
    follower.replication.throttled.replicas index.interval.bytes leader.replication.throttled.replicas
    max.compaction.lag.ms max.message.bytes message.timestamp.type min.cleanable.dirty.ratio min.compaction.lag.ms
    min.insync.replicas preallocate retention.bytes retention.ms segment.bytes segment.index.bytes segment.jitter.ms
    segment.ms unclean.leader.election.enable
"""
_UNTIL_3_9 = "message.downconversion.enable message.format.version message.timestamp.difference.max.ms"
_NEWER = """
    compression.gzip.level compression.lz4.level compression.zstd.level internal.segment.bytes local.retention.bytes
    local.retention.ms message.timestamp.after.max.ms message.timestamp.before.max.ms remote.log.copy.disable
    remote.log.delete.on.disable remote.storage.enable
"""
_OF_GROUPS = """
    consumer.assignment.interval.ms consumer.heartbeat.interval.ms consumer.session.timeout.ms
    share.assignment.interval.ms share.auto.offset.reset share.delivery.count.limit share.heartbeat.interval.ms
    share.isolation.level share.partition.max.record.locks share.record.lock.duration.ms share.renew.acknowledge.enable
    share.session.timeout.ms streams.assignment.interval.ms streams.heartbeat.interval.ms
    streams.initial.rebalance.delay.ms streams.num.standby.replicas streams.session.timeout.ms
"""
TOPIC_KEYS_2_8 = frozenset(f"{_OF_ALL} {_UNTIL_3_9}".split())
TOPIC_KEYS_4_3 = frozenset(f"{_OF_ALL} {_NEWER}".split())
GROUP_KEYS_4_3 = frozenset(_OF_GROUPS.split())
