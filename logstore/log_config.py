"""The settings of a partition log: `LogConfig`, one immutable value per topic, shared by its partitions.

Fields are declared with their defaults; values are validated where topic settings are accepted (metadata).
"""

import dataclasses
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from functools import lru_cache, partial
from typing import Any, Final, NamedTuple

FOREVER_MS: Final = 2**63 - 1
AS_TOTAL: Final = -2
TIERED_SEGMENT_BYTES_MIN: Final = 16 << 20


class Retention(NamedTuple):
    """Limits of age and size; -1 is none."""

    age_ms: int
    size_bytes: int


KEEP_ALL: Final = Retention(-1, -1)


class TimestampType(StrEnum):
    CREATE_TIME = "CreateTime"
    LOG_APPEND_TIME = "LogAppendTime"


@dataclass(frozen=True, slots=True)
class LogConfig:
    """Settings of one topic's logs; names are Kafka's topic keys with the dots turned into underscores."""

    segment_bytes: int = 1 << 30
    """Kafka's default: few files, and retention by size is still finer than most disks need."""
    segment_ms: int = 7 * 24 * 3_600_000
    """Kafka's default: an idle topic's old data still becomes deletable within a week."""
    segment_index_bytes: int = 10 << 20
    """Kafka's default: 1.3 million entries; the log rolls when the index is full."""
    retention_ms: int = 7 * 24 * 3_600_000
    """Kafka's default; -1 keeps data for ever."""
    retention_bytes: int = -1
    """Kafka's default: only the age counts."""
    index_interval_bytes: int = 4096
    """Kafka's default: a lookup reads at most a page or one batch; the index takes 0.2% of the data's size."""
    max_message_bytes: int = 1_048_588
    """Kafka's default: one MiB and the batch overhead of old formats."""
    flush_messages: int = 1
    """Kafka never syncs by default; here every acknowledged acks=all batch is synced."""
    flush_ms: int = FOREVER_MS
    """Kafka's default; without effect while flush_messages is 1."""
    cleanup_policy: str = "delete"
    """Kafka's default."""
    delete_retention_ms: int = 24 * 3_600_000
    """Kafka's default: consumers that read from the beginning have a day to see a deletion."""
    min_cleanable_dirty_ratio: float = 0.5
    """Kafka's default: at most half of a log is superseded. A lower value saves disk space and costs more copying."""
    min_compaction_lag_ms: int = 0
    """Kafka's default: only the active segment keeps every record."""
    max_compaction_lag_ms: int = FOREVER_MS
    """Kafka's default: the dirty ratio alone decides."""
    message_timestamp_after_max_ms: int = 3_600_000
    """Kafka's default since 4.0. Retention goes by the newest timestamp, so one in the future would prevent it."""
    message_timestamp_before_max_ms: int = FOREVER_MS
    """Kafka's default: old data can be imported with its own timestamps."""
    message_timestamp_type: TimestampType = TimestampType.CREATE_TIME
    """Kafka's default: the producers' timestamps stay."""
    mirror_source: str = ""
    """Set while the log is written as a copy of another one, with that one's offsets and holes."""
    remote_storage_enable: bool = False
    """Kafka's default: no copy in a store."""
    remote_log_copy_disable: bool = False
    """Kafka's default."""
    local_retention_ms: int = AS_TOTAL
    """Kafka's default: the disk keeps what the store keeps."""
    local_retention_bytes: int = AS_TOTAL
    """Kafka's default."""

    # Derived values, computed once, since every append needs them.

    compacts: bool = field(init=False)
    """Whether only the last record of each key is kept."""
    is_tiered: bool = field(init=False)
    """Whether older records may be only in the store. A compacted log is copied, and stays whole."""
    roll_bytes: int = field(init=False)
    """The size at which a segment is full; smaller than `segment_bytes` if the local retention needs that."""
    roll_ms: int = field(init=False)
    """The age at which a segment is full; at most the maximum compaction lag (KIP-354)."""
    reads_records: bool = field(init=False)
    """Whether every append to the topic decodes its records."""

    def __post_init__(self) -> None:
        compacts = "compact" in self.cleanup_policy
        force = partial(object.__setattr__, self)
        force("compacts", compacts)
        force("is_tiered", self.remote_storage_enable and not compacts)
        is_limited = self.is_tiered and self.local_retention_bytes >= 0
        limit_bytes = max(self.local_retention_bytes // 4, TIERED_SEGMENT_BYTES_MIN)
        force("roll_bytes", min(self.segment_bytes, limit_bytes) if is_limited else self.segment_bytes)
        force("roll_ms", min(self.segment_ms, self.max_compaction_lag_ms) if compacts else self.segment_ms)
        force("reads_records", compacts or self.message_timestamp_before_max_ms < FOREVER_MS)

    @property
    def syncs_every_append(self) -> bool:
        """Whether an offset counts as durable only after its fdatasync (the default)."""
        return self.flush_messages <= 1

    @property
    def deletes_old_segments(self) -> bool:
        return "delete" in self.cleanup_policy

    @property
    def total_retention(self) -> Retention:
        return Retention(self.retention_ms, self.retention_bytes) if self.deletes_old_segments else KEEP_ALL

    @property
    def own_retention(self) -> Retention:
        """What a log applies by itself: nothing if it is tiered (R1)."""
        return KEEP_ALL if self.is_tiered else self.total_retention

    @property
    def local_retention(self) -> Retention:
        """What a tiered log keeps of the records that the store has."""
        if self.remote_log_copy_disable:
            return KEEP_ALL
        return Retention(max(self.local_retention_ms, -1), max(self.local_retention_bytes, -1))

    @staticmethod
    def from_topic_configs(configs: Mapping[str, str], defaults: "LogConfig | None" = None) -> "LogConfig":
        """Return `defaults` with a topic's settings by Kafka's keys (`segment.bytes`); other keys are ignored.

        Equal settings give the same object, so that thousands of partitions share one.
        """
        known = tuple(sorted((key, text) for key, text in configs.items() if key in _PARSERS))
        return _overlay(defaults if defaults is not None else LogConfig(), known)


def _parser_of(setting: "dataclasses.Field[Any]") -> Callable[[str], Any]:
    if isinstance(setting.default, TimestampType):
        return TimestampType
    if isinstance(setting.default, bool):
        return lambda text: text == "true"
    return type(setting.default)


_PARSERS: Final = {one.name.replace("_", "."): _parser_of(one) for one in dataclasses.fields(LogConfig) if one.init}


@lru_cache(maxsize=1024)
def _overlay(defaults: LogConfig, configs: tuple[tuple[str, str], ...]) -> LogConfig:
    changes: dict[str, Any] = {key.replace(".", "_"): _PARSERS[key](text) for key, text in configs}
    return dataclasses.replace(defaults, **changes)
