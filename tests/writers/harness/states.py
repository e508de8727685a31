"""The states of a topic in which it can refuse, change or delete a record, and the settings that need no state."""

from typing import NamedTuple

BATCH_LIMIT = "max.message.bytes"
RECORD_LIMIT = "max.decompressed.message.bytes"
CODEC = "compression.type"
POLICY = "cleanup.policy"
BEFORE = "message.timestamp.before.max.ms"
AFTER = "message.timestamp.after.max.ms"
TIME_TYPE = "message.timestamp.type"
VALUE_SCHEMA = "confluent.value.schema.validation"
KEY_SCHEMA = "confluent.key.schema.validation"
READ_ONLY = "mirror.source"
TIERED = "remote.storage.enable"
TAKES_LETTERS = "errors.deadletterqueue.group.enable"


class State(NamedTuple):
    settings: dict[str, object]
    kinds: tuple[str, ...] = ()
    """The kinds of records (`records.py`) that these settings treat differently from an ordinary record."""


_SIZES = ("at-limit", "above-limit", "zeros-60k")
_AROUND_RECORD_LIMIT = ("zeros-9k", "zeros-15k", "random-15k")
_TIMES = ("old", "soon", "future")
_NULLS = ("no-key", "no-value")
_SMALL = {BATCH_LIMIT: 20_000}
_LARGE = {BATCH_LIMIT: 24 << 20}
_COMPACTS_SOON = {"segment.ms": 1000, "max.compaction.lag.ms": 1000, "min.cleanable.dirty.ratio": 0.01}

STATES = {
    "default": State({}, (*_NULLS, *_TIMES, "headers", "zeros-15k")),
    "small": State(_SMALL, _SIZES),
    "small-gzip": State({**_SMALL, CODEC: "gzip", "compression.gzip.level": 9}, _SIZES),
    "small-snappy": State({**_SMALL, CODEC: "snappy"}, _SIZES),
    "small-lz4": State({**_SMALL, CODEC: "lz4", "compression.lz4.level": 17}, _SIZES),
    "small-zstd": State({**_SMALL, CODEC: "zstd", "compression.zstd.level": 19}, _SIZES),
    "large": State(_LARGE, ("random-9m",)),
    "zstd": State({CODEC: "zstd"}, ("zeros-9m",)),
    "zstd-compact": State({CODEC: "zstd", POLICY: "compact"}, ("zeros-9m", "no-key")),
    "large-gzip-aged": State({**_LARGE, CODEC: "gzip", BEFORE: 10**9}, ("zeros-9m",)),
    "large-zstd-aged": State({**_LARGE, CODEC: "zstd", BEFORE: 10**9}, ("zeros-9m",)),
    "record-limit": State({RECORD_LIMIT: 10_000}, _AROUND_RECORD_LIMIT),
    "record-limit-zstd": State({RECORD_LIMIT: 10_000, CODEC: "zstd"}, _AROUND_RECORD_LIMIT),
    "compact": State({POLICY: "compact", **_COMPACTS_SOON}, _NULLS),
    "compact-delete": State({POLICY: "compact,delete"}, _NULLS),
    "append-time": State({TIME_TYPE: "LogAppendTime", BEFORE: 60_000, AFTER: 60_000}, _TIMES),
    "time-limits": State({BEFORE: 3_600_000, AFTER: 60_000}, _TIMES),
    "before-0": State({BEFORE: 0}, ("old",)),
    "after-0": State({AFTER: 0}, ("soon",)),
    "value-schema": State({VALUE_SCHEMA: "true", "schema.validation.payload": "true"}, ("unframed", "no-value")),
    "key-schema": State({KEY_SCHEMA: "true"}, ("unframed", "no-key")),
    "five-in-sync": State({"min.insync.replicas": 5}),
    "tiny-segments": State({"segment.bytes": 14, "segment.index.bytes": 12}),
    "protected-queue": State({"retention.queue": "keeper", "deletion.protection": "true"}),
    "tiered": State({TIERED: "true", "segment.ms": 1000, "local.retention.ms": 1}, ("old",)),
    "takes-letters": State({TAKES_LETTERS: "true"}),
    "read-only": State({READ_ONLY: "elsewhere"}),
}
CHANGES = [name for name in STATES if name != "read-only"]
"""The states into which an existing topic can be changed."""

_ONLY_FILES = "it changes how or when files are written, and no record"
_ONLY_COPIES = "it changes only when or where records are copied"
_RETENTION = "it deletes old records of any writer alike, and the tests of retention cover it"
_COMPACTION_TIME = "it changes only when the state `compact` deletes a record"
SETTINGS_WITHOUT_STATE = {
    "delete.retention.ms": _COMPACTION_TIME,
    "file.delete.delay.ms": _ONLY_FILES,
    "flush.messages": _ONLY_FILES,
    "flush.ms": _ONLY_FILES,
    "follower.replication.throttled.replicas": _ONLY_COPIES,
    "index.interval.bytes": _ONLY_FILES,
    "leader.replication.throttled.replicas": _ONLY_COPIES,
    "local.retention.bytes": _ONLY_COPIES,
    "min.compaction.lag.ms": _COMPACTION_TIME,
    "preallocate": _ONLY_FILES,
    "remote.copy.lag.bytes": _ONLY_COPIES,
    "remote.copy.lag.ms": _ONLY_COPIES,
    "remote.log.copy.disable": _ONLY_COPIES,
    "remote.log.delete.on.disable": "it only confirms the end of tiered storage, which the tests of tiering cover",
    "retention.bytes": _RETENTION,
    "retention.jobs": _RETENTION,
    "retention.ms": _RETENTION,
    "retention.waits": _RETENTION,
    "segment.jitter.ms": _ONLY_FILES,
    "unclean.leader.election.enable": "it acts only after brokers have failed, which the fault campaigns cover",
}
