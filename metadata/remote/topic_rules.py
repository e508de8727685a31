"""Which settings a stored topic may have: the rules of Kafka 4.3, but compacted topics are stored too.

A topic is stored only by a setting of its own, so a change of the nodes' defaults never starts or ends a copy.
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
"""As a local retention: the same as the total one."""
TAKE_OVER_MARK: Final = "take-over:"
"""The `mirror.source` of a topic that a take-over copies begins with this, until the take-over opens the topic."""
DAMAGED_SOURCE: Final = "damaged copy"
"""The `mirror.source` of a compacted topic that a take-over could not copy, and has left in the store."""
_NO_DEFAULTS: Final[Mapping[str, str]] = {}


def is_stored(configs: Mapping[str, str]) -> bool:
    return configs.get(STORAGE_ENABLE) == "true"


def is_compacted(configs: Mapping[str, str], defaults: Mapping[str, str] = _NO_DEFAULTS) -> bool:
    return "compact" in in_force(CLEANUP_POLICY, configs, defaults)


def check_settings(before: Mapping[str, str], after: Mapping[str, str], defaults: Mapping[str, str]) -> None:
    """Raise INVALID_CONFIG unless a topic's own settings may change so; `defaults` are the brokers', by topic key."""
    if is_stored(after):
        for total_key in ("retention.ms", "retention.bytes"):
            _check_local_retention(total_key, after, defaults)
    elif is_stored(before) and after.get(DELETE_ON_DISABLE) != "true":
        raise _invalid(
            f"{STORAGE_ENABLE}=false deletes the topic's records in the store: set {DELETE_ON_DISABLE}=true with it, "
            f"or keep them and stop copying with {COPY_DISABLE}=true"
        )


def _check_local_retention(total_key: str, configs: Mapping[str, str], defaults: Mapping[str, str]) -> None:
    """A default of the brokers that is above the topic's total retention is no error: it has no effect."""
    local_key = f"local.{total_key}"
    local, total = int(in_force(local_key, configs, defaults)), int(in_force(total_key, configs, defaults))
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
        f"topic {name!r} can't become compacted: some of its records are only in the store, where the cleaner does not "
        f"reach them; keep its {CLEANUP_POLICY}, or delete those records with `kraft topic trim`"
    )


def _invalid(message: str) -> RefusedError:
    return RefusedError(ErrorCode.INVALID_CONFIG, message)
