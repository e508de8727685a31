"""In-sync replica changes that a leader has requested and whose outcome it does not know (pure; KIP-497).

They determine which replicas may already be in sync without this leader knowing. Invariants:
- S2: a joiner counts from the request on, until the image shows a newer partition epoch or the controller refuses the
  only request that named it. A request without an answer may still take effect, even after a retry was refused: only a
  newer partition epoch ends this doubt, so the leader repeats the request until it sees one.
- S9: changes are compare-and-set on the partition epoch, so at most one per partition epoch takes effect.
"""

from dataclasses import dataclass
from uuid import UUID

from metadata.requests import InSyncReplicasChange
from wire.errors import ErrorCode

REFUSED_FOR_GOOD = frozenset(
    (ErrorCode.INELIGIBLE_REPLICA, ErrorCode.INVALID_REQUEST, ErrorCode.NOT_CONTROLLER, ErrorCode.UNSUPPORTED_VERSION)
)
"""Refusals after which the request had no effect and the partition is as this leader knows it. After any other one the
partition may have changed, perhaps by an earlier copy of the request."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeInSyncReplicas:
    """The in-sync replicas that a leader requests, each with the broker epoch of its last fetch (-1: no fetch in this
    leader epoch); valid for exactly these leader and partition epochs (S9, KIP-903).
    """

    leader_epoch: int
    partition_epoch: int
    in_sync_replicas: tuple[tuple[int, int], ...]

    @property
    def broker_ids(self) -> tuple[int, ...]:
        return tuple(broker_id for broker_id, _ in self.in_sync_replicas)

    def as_request(self, topic_id: UUID, partition: int) -> InSyncReplicasChange:
        """The change as a part of the request to the controller."""
        return InSyncReplicasChange(
            topic_id=topic_id,
            partition=partition,
            leader_epoch=self.leader_epoch,
            partition_epoch=self.partition_epoch,
            in_sync_replicas=self.in_sync_replicas,
        )


class UndecidedChanges:
    """Changes requested since the last known partition epoch."""

    __slots__ = ("_pending", "_unknown")

    def __init__(self) -> None:
        self._pending: ChangeInSyncReplicas | None = None
        self._unknown: set[int] = set()

    @property
    def is_pending(self) -> bool:
        """Whether a request waits for its answer."""
        return self._pending is not None

    @property
    def has_unknown(self) -> bool:
        """Whether a request without an answer may still take effect."""
        return bool(self._unknown)

    @property
    def broker_ids(self) -> set[int]:
        """The replicas that may be in sync by now."""
        return self._unknown if self._pending is None else self._unknown.union(self._pending.broker_ids)

    def add(self, change: ChangeInSyncReplicas) -> None:
        assert self._pending is None, (self._pending, change)
        self._pending = change

    def on_refused(self, code: ErrorCode, *, partition_epoch: int) -> None:
        """The controller refused the change for that partition epoch."""
        if not self._waits_for(partition_epoch):
            return
        if code in REFUSED_FOR_GOOD:
            self._pending = None
        else:
            self.on_unknown(partition_epoch=partition_epoch)

    def on_unknown(self, *, partition_epoch: int) -> None:
        """The answer was lost: the change may take effect."""
        if self._pending is not None and self._waits_for(partition_epoch):
            self._unknown.update(self._pending.broker_ids)
            self._pending = None

    def _waits_for(self, partition_epoch: int) -> bool:
        """Whether a request for this partition epoch still waits for its answer."""
        return self._pending is not None and self._pending.partition_epoch == partition_epoch

    def clear(self) -> None:
        """Forget all changes: with a newer partition epoch none can take effect."""
        self._pending = None
        self._unknown = set()
