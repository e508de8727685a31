"""Which settings a topic with tiered storage may have: the rules of Kafka 4.3, except that it may be compacted.

Only a topic's own setting turns tiered storage on, so a change of the nodes' defaults never starts or ends the copying.
"""

from collections.abc import Mapping
from typing import Final

from metadata.topic_configs import in_force
from wire.errors import ErrorCode, RefusedError

STORAGE_ENABLE: Final = "remote.storage.enable"
COPY_DISABLE: Final = "remote.log.copy.disable"
DELETE_ON_DISABLE: Final = "remote.log.delete.on.disable"
CLEANUP_POLICY: Final = "cleanup.policy"
AS_TOTAL: Final = -2
"""The value of `local.retention.ms` or `local.retention.bytes` that means "the same as the total retention"."""
TAKE_OVER_MARK: Final = "take-over:"
"""The prefix of a topic's `mirror.source` while a take-over copies the topic and has not opened it yet."""
DAMAGED_SOURCE: Final = "damaged copy"
"""The `mirror.source` of a compacted topic that a take-over could not copy, and has left in the store."""
_NO_DEFAULTS: Final[Mapping[str, str]] = {}


def has_remote_storage(configs: Mapping[str, str]) -> bool:
    return configs.get(STORAGE_ENABLE) == "true"


def is_compacted(configs: Mapping[str, str], defaults: Mapping[str, str] = _NO_DEFAULTS) -> bool:
    return "compact" in in_force(CLEANUP_POLICY, configs, defaults)


def check_settings(before: Mapping[str, str], after: Mapping[str, str], defaults: Mapping[str, str]) -> None:
    """Raise RefusedError(INVALID_CONFIG) if a topic's own settings may not change from `before` to `after`.

    `defaults` are the brokers' defaults, by the name of the topic setting.
    """
    if has_remote_storage(after):
        for total_key in ("retention.ms", "retention.bytes"):
            _check_local_retention(total_key, after, defaults)
    elif has_remote_storage(before) and after.get(DELETE_ON_DISABLE) != "true":
        raise _invalid(
            f"switching off or deleting {STORAGE_ENABLE} deletes the topic's records in remote storage, also those "
            f"that no disk has: to keep them, leave {STORAGE_ENABLE}=true (declare it in any tool that manages the "
            f"topic), and stop uploads with {COPY_DISABLE}=true if you like; to delete them for good, also set "
            f"{DELETE_ON_DISABLE}=true"
        )


def _check_local_retention(total_key: str, configs: Mapping[str, str], defaults: Mapping[str, str]) -> None:
    """Raise RefusedError if a tiered topic's local retention does not fit its total retention, `total_key`.

    The topic's own local retention must not exceed the total. A default of the brokers may, because it then has no
    effect. While copying is disabled, the local retention must not be shorter than the total.
    """
    local_key = f"local.{total_key}"
    local = int(in_force(local_key, configs, defaults))
    total = int(in_force(total_key, configs, defaults))
    if local in (AS_TOTAL, total):
        return
    if total >= 0 and not 0 <= local <= total:
        if local_key in configs:
            raise _invalid(f"{local_key}={local} is above {total_key}={total}: lower it, or raise {total_key}")
    elif configs.get(COPY_DISABLE) == "true":
        raise _invalid(
            f"with {COPY_DISABLE}=true new records are only on the disks, and {local_key}={local} would delete them "
            f"before {total_key}={total} does: set {local_key}={AS_TOTAL}"
        )


def compaction_refusal(name: str) -> RefusedError:
    return _invalid(
        f"topic {name!r} can't become compacted: some of its records are only in remote storage, where the cleaner "
        f"does not reach them; keep its {CLEANUP_POLICY}, or delete those records with `kraft topic trim`"
    )


def _invalid(message: str) -> RefusedError:
    return RefusedError(ErrorCode.INVALID_CONFIG, message)
