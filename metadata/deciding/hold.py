"""The controller's hold on a cluster whose metadata is older than some broker's log directories (pure, S22).

Such metadata would give out leader epochs and producer ids a second time. So the controller fences all brokers and
accepts no change, for as long as that broker keeps asking to be registered. The hold is only in memory.
"""

from collections.abc import Sequence

from wire.errors import ErrorCode, RefusedError


def hold_reason(broker_ids: Sequence[int]) -> str:
    """Return the message that explains to an operator why the cluster is held, and how to end the hold."""
    nodes = f"node{'s' if len(broker_ids) > 1 else ''} {', '.join(map(str, broker_ids))}"
    return (
        f"the cluster's metadata is older than the log directories of {nodes}, so nothing is served. Put the newest "
        f"metadata back. If the metadata is right and those directories are wrong, stop {nodes}: any other nodes then "
        "resume. If the newest metadata is lost, continue with this one: `kraft quorum recover`"
    )


class StaleMetadataHold:
    """Tracks the brokers that hold the cluster, because their directories are newer than the metadata.

    Times are monotonic.
    """

    def __init__(self, lasts_ms: int) -> None:
        """`lasts_ms` is how long a broker holds the cluster after its last request to be registered."""
        self._lasts_ms = lasts_ms
        self._asked_ms: dict[int, int] = {}

    def add(self, broker_id: int, now_ms: int) -> None:
        self._asked_ms[broker_id] = now_ms

    def remove(self, broker_id: int) -> None:
        self._asked_ms.pop(broker_id, None)

    def clear(self) -> None:
        self._asked_ms.clear()

    def broker_ids(self, now_ms: int) -> tuple[int, ...]:
        """Return the brokers that keep the cluster on hold. Without any, the cluster may serve."""
        return tuple(
            sorted(broker_id for broker_id, asked_ms in self._asked_ms.items() if now_ms - asked_ms <= self._lasts_ms)
        )

    def check(self, now_ms: int) -> None:
        """Raise RefusedError(INCONSISTENT_CLUSTER_ID) while the cluster is held."""
        if broker_ids := self.broker_ids(now_ms):
            raise RefusedError(ErrorCode.INCONSISTENT_CLUSTER_ID, hold_reason(broker_ids))
