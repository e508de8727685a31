"""Decides whether a new topic uses tiered storage, and refuses settings that do not fit it (INVALID_CONFIG)."""

from collections.abc import Mapping

from metadata.deciding.decision_context import DecisionContext
from metadata.image import Topic
from metadata.remote.topic_rules import (
    STORAGE_ENABLE,
    check_settings,
    compaction_refusal,
    has_remote_storage,
    is_compacted,
)
from metadata.topic_names import INTERNAL_TOPICS, has_internal_id
from wire.errors import ErrorCode, RefusedError


def new_topic_configs(name: str, configs: Mapping[str, str], context: DecisionContext) -> Mapping[str, str]:
    """Check and return the settings of a new topic, adding `remote.storage.enable=true` if that is the default."""
    if name not in INTERNAL_TOPICS and context.policy.stores_new_topics and STORAGE_ENABLE not in configs:
        configs = {**configs, STORAGE_ENABLE: "true"}
    _check(name, {}, configs, context)
    return configs


def check_new_configs(topic: Topic, configs: Mapping[str, str], context: DecisionContext) -> None:
    """Raise RefusedError if the rules of tiered storage forbid an existing topic to get these settings."""
    if has_remote_storage(configs) and has_internal_id(topic.topic_id):
        raise _refusal(f"{topic.name} is internal, and checkpoints have what a restore needs of it")
    _check(topic.name, topic.configs, configs, context)
    defaults = context.topic_defaults
    becomes_compacted = is_compacted(configs, defaults) and not is_compacted(topic.configs, defaults)
    if not (becomes_compacted and has_remote_storage(configs)):
        return
    remote = context.image.remote
    if remote.is_freed(topic.topic_id):
        raise compaction_refusal(topic.name)
    tiered = (
        partition for at, partition in enumerate(topic.partitions) if remote.partition(topic.topic_id, at).has_records
    )
    replica_ids = {broker_id for partition in tiered for broker_id in partition.replicas}
    if blind := sorted(replica_ids - set(remote.brokers_with_same_store)):
        raise RefusedError(
            ErrorCode.INVALID_CONFIG,
            f"topic {topic.name!r} can't become compacted until brokers {blind} have reached remote storage: only then "
            "is it known whether the disks have all its records",
        )


def _check(name: str, before: Mapping[str, str], after: Mapping[str, str], context: DecisionContext) -> None:
    if has_remote_storage(after) and not has_remote_storage(before):
        if name in INTERNAL_TOPICS:
            raise _refusal(f"{name} is internal, and checkpoints have what a restore needs of it")
        if not context.policy.has_store:
            raise _refusal("the cluster has no remote storage: set remote.storage.url on all nodes")
    check_settings(before, after, context.topic_defaults)


def _refusal(reason: str) -> RefusedError:
    return RefusedError(ErrorCode.INVALID_CONFIG, f"config {STORAGE_ENABLE!r} can't be 'true': {reason}")
