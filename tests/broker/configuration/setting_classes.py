"""Every setting of a node, by what happens if the nodes' files differ in it (S32, S35)."""

CAUTIOUS = {
    "log.retention.ms": "5",
    "log.retention.bytes": "5",
    "log.cleanup.policy": "compact",
    "log.cleaner.delete.retention.ms": "5",
    "log.cleaner.min.compaction.lag.ms": "5",
    "log.flush.interval.messages": "5",
    "min.insync.replicas": "5",
    "unclean.leader.election.enable": "true",
    "offsets.retention.minutes": "5",
    "group.share.delivery.count.limit": "7",
    "errors.deadletterqueue.auto.create.topics.enable": "true",
}
"""The most cautious file wins. Each key has a value other than its default."""
REPORTED = {
    "errors.deadletterqueue.topic.name.prefix": "failed.",
    "http.proxy.dialect": "strimzi",
    "max.decompressed.message.bytes": "5",
    "log.cleaner.enable": "false",
    "log.message.timestamp.type": "LogAppendTime",
    "message.max.bytes": "5",
}
"""Health reports a difference."""
SECURE = (
    "http.listeners=https://127.0.0.1:8082",
    "listeners=USERS://127.0.0.1:9092,SSL://127.0.0.1:9094",
    "listener.security.protocol.map=USERS:SASL_SSL",
    "sasl.oauthbearer.jwks.endpoint.url=https://idp/keys",
    *(f"{link}.ssl.{part}={__file__}" for link in ("http", "kafka") for part in ("certificate", "key", "authorities")),
)
"""A file in which each key of `ACCESS` has an effect."""
ACCESS = {
    "authorizer.class.name": "any",
    "super.users": "User:mallory",
    "allow.everyone.if.no.acl.found": "true",
    "sasl.oauthbearer.expected.issuer": "https://other",
    "sasl.oauthbearer.jwks.endpoint.url": "https://other/keys",
    "sasl.oauthbearer.expected.audience": "*",
    "sasl.oauthbearer.sub.claim.name": "nickname",
    "sasl.oauthbearer.clock.skew.seconds": "3600",
    "sasl.oauthbearer.jwks.endpoint.refresh.ms": "999999999",
    "sasl.enabled.mechanisms": "PLAIN",
    "connections.max.reauth.ms": "5000",
    "listeners": "USERS://127.0.0.1:9092,SSL://127.0.0.1:9094,PLAINTEXT://127.0.0.1:9095",
    "listener.security.protocol.map": "USERS:SASL_PLAINTEXT",
    "http.listeners": "https://127.0.0.1:8082,http://127.0.0.1:8083",
    "http.ssl.client.auth": "requested",
    "http.allowed.origins": "https://other.example.com",
    "ssl.client.auth": "requested",
    "ssl.principal.mapping.rules": "RULE:.*/admin/",
    "ssl.enabled.protocols": "TLSv1.3",
    "ssl.cipher.suites": "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_AES_128_GCM_SHA256",
    "insecure.listeners": "true",
    "http.anonymous": "local",
    "delete.topic.enable": "false",
    "max.connections.per.ip.overrides": "127.0.0.2:0",
}
"""Health reports a difference, and the first four also follow the other files. Each value differs from `SECURE`."""
AUTHORITIES = (
    "http.ssl.authorities",
    "kafka.ssl.authorities",
    "peer.ssl.authorities",
    "ssl.truststore.location",
    "ssl.truststore.certificates",
)
"""Health reports a difference in the certificates that they name (`tests/api/test_certificate_renewal.py`)."""
MAY_DIFFER = {
    "It is the node's own: its name, role, addresses, folders, key or log.": """
        node.id broker.id broker.rack process.roles node.directory log.dirs log.dir metadata.log.dir peer.listeners
        advertised.http.listeners advertised.peer.listeners advertised.listeners inter.broker.listener.name
        controller.listener.names http.allowed.hosts http.ssl.certificate http.ssl.key kafka.ssl.certificate
        kafka.ssl.key peer.ssl.certificate peer.ssl.key ssl.keystore.type ssl.keystore.location ssl.keystore.key
        ssl.keystore.certificate.chain ssl.key.password ssl.truststore.type log.level log.format""",
    "The node checks it against its directories, the quorum or the storage's owner.": """
        cluster.id controller.quorum.voters remote.storage.url""",
    "It is this node's address and password for another service.": "schema.registry.url",
    "It only changes the form of a response.": "http.receipt.timestamp.format",
    "It shares out the node's own memory, disk, connections or time.": """
        connection.failed.authentication.delay.ms sasl.server.max.receive.size http.header.timeout.ms
        http.body.timeout.ms connections.max.idle.ms max.connections max.connections.per.ip http.body.max.bytes
        socket.request.max.bytes node.memory.bytes queued.max.request.bytes fetch.max.bytes log.dir.reserved.bytes
        max.incremental.fetch.session.cache.slots log.redo.bytes log.max.open.files log.dir.producer.memory.bytes
        log.dir.shared.percent log.scrub.max.bytes.per.second quota.window.num quota.window.size.seconds
        controller.quota.window.num controller.quota.window.size.seconds""",
    "It changes how soon or how often the node does its own work.": """
        sasl.oauthbearer.jwks.endpoint.retry.backoff.ms sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms
        metadata.log.max.entries.between.snapshots log.retention.check.interval.ms remote.checkpoint.interval.ms
        log.flush.offset.checkpoint.interval.ms replica.fetch.wait.max.ms replica.fetch.min.bytes
        replica.fetch.max.bytes replica.fetch.response.max.bytes replica.fetch.backoff.ms replica.socket.timeout.ms""",
    "It changes which node leads, votes, serves or has a replica, and each such step is safe.": """
        controller.quorum.wanted.voters auto.replica.moves auto.replica.moves.max.disk.percent broker.lost.after.ms
        replica.selector.class follower.reads.enable broker.session.timeout.ms broker.heartbeat.interval.ms
        fast.failover.enable controller.quorum.election.timeout.ms auto.leader.rebalance.enable
        leader.imbalance.check.interval.seconds leader.imbalance.per.broker.percentage slow.disk.handover.enable
        replica.lag.time.max.ms replica.rejoin.wait.max.ms""",
    "It limits how long the node remembers an idle producer, which removes no record.": """
        producer.id.expiration.ms transactional.id.expiration.ms""",
    "It changes how or when records are stored, and not which are kept.": """
        compression.type compression.gzip.level compression.lz4.level compression.zstd.level log.index.interval.bytes
        log.index.size.max.bytes log.roll.ms log.segment.bytes log.cleaner.max.compaction.lag.ms
        log.cleaner.min.cleanable.ratio log.cleaner.backoff.ms log.cleaner.dedupe.buffer.size
        log.cleaner.io.max.bytes.per.second offsets.topic.segment.bytes offsets.retention.check.interval.ms""",
    "It only removes local copies of records that remote storage has.": """
        log.local.retention.bytes log.local.retention.ms""",
    "It acts only if all files have given up the fsync of each write.": "log.flush.interval.ms",
    "A request is refused, so its client knows.": """
        log.message.timestamp.after.max.ms log.message.timestamp.before.max.ms group.min.session.timeout.ms
        group.max.session.timeout.ms group.max.size group.share.max.share.sessions offset.metadata.max.bytes
        offsets.commit.timeout.ms transaction.max.timeout.ms""",
    "It changes when members get partitions or jobs, which are delivered again.": """
        group.initial.rebalance.delay.ms group.consumer.session.timeout.ms group.consumer.heartbeat.interval.ms
        group.consumer.assignment.interval.ms group.share.session.timeout.ms group.share.heartbeat.interval.ms
        group.share.record.lock.duration.ms group.share.partition.max.record.locks""",
    "It acts once, and the result is stored with the new topic, group or user.": """
        offsets.topic.num.partitions offsets.topic.replication.factor group.share.presets.enable num.partitions
        default.replication.factor auto.create.topics.enable log.remote.storage.enable first.users.directory
        transaction.state.log.num.partitions transaction.state.log.replication.factor transaction.state.log.min.isr
        transaction.state.log.segment.bytes""",
}
"""By the reason why a difference between the files costs no record, offset or delivery attempt, and lets nobody in."""
