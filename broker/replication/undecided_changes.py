"""The changes of the in-sync replicas that a leader has requested, and whose outcome it does not know (KIP-497).

These changes determine which replicas may already be in sync without the leader knowing. The module is pure.
Invariants:

- S2: the leader waits for a joining follower from the request on. It stops when the image shows a newer partition
  epoch, or when the controller refuses the only request that named the follower. A request without an answer may still
  take effect, even after a retry was refused. Only a newer partition epoch ends that doubt, so the leader repeats the
  request until it sees such an epoch.
- S9: each change is a compare-and-set on the partition epoch, so at most one change takes effect in each partition
  epoch.
"""

from dataclasses import dataclass
from uuid import UUID

from metadata.requests import InSyncReplicasChange
from wire.errors import ErrorCode

REFUSED_FOR_GOOD = frozenset(
    (ErrorCode.INELIGIBLE_REPLICA, ErrorCode.INVALID_REQUEST, ErrorCode.NOT_CONTROLLER, ErrorCode.UNSUPPORTED_VERSION)
)
"""The refusals that prove that the request had no effect and that the partition is as the leader knows it.

After any other refusal the partition may have changed, perhaps through an earlier copy of the request.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeInSyncReplicas:
    """A leader's request for new in-sync replicas, valid only in this leader epoch and partition epoch (S9, KIP-903).

    `in_sync_replicas` has pairs of a broker id and the broker epoch of that broker's last fetch. The broker epoch is -1
    for a follower that has not fetched in this leader epoch.
    """

    leader_epoch: int
    partition_epoch: int
    in_sync_replicas: tuple[tuple[int, int], ...]

    @property
    def broker_ids(self) -> tuple[int, ...]:
        return tuple(broker_id for broker_id, _ in self.in_sync_replicas)

    def as_request(self, topic_id: UUID, partition: int) -> InSyncReplicasChange:
        """Return the change in the form in which it is sent to the controller."""
        return InSyncReplicasChange(
            topic_id=topic_id,
            partition=partition,
            leader_epoch=self.leader_epoch,
            partition_epoch=self.partition_epoch,
            in_sync_replicas=self.in_sync_replicas,
        )


class UndecidedChanges:
    """The changes of the in-sync replicas that a leader has requested since the last partition epoch that it knows."""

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
        """The replicas that the undecided requests name, and that may therefore be in sync already."""
        return self._unknown if self._pending is None else self._unknown.union(self._pending.broker_ids)

    def add(self, change: ChangeInSyncReplicas) -> None:
        assert self._pending is None, (self._pending, change)
        self._pending = change

    def on_refused(self, code: ErrorCode, *, partition_epoch: int) -> None:
        """Note that the controller has refused the request for this partition epoch.

        Unless the code is in `REFUSED_FOR_GOOD`, the outcome counts as unknown.
        """
        if not self._waits_for(partition_epoch):
            return
        if code in REFUSED_FOR_GOOD:
            self._pending = None
        else:
            self.on_unknown(partition_epoch=partition_epoch)

    def on_unknown(self, *, partition_epoch: int) -> None:
        """Note that the answer to the request for this partition epoch was lost, so that the change may take effect."""
        if self._pending is not None and self._waits_for(partition_epoch):
            self._unknown.update(self._pending.broker_ids)
            self._pending = None

    def _waits_for(self, partition_epoch: int) -> bool:
        """Whether a request for this partition epoch still waits for its answer."""
        return self._pending is not None and self._pending.partition_epoch == partition_epoch

    def clear(self) -> None:
        """Forget all changes. Call it when the partition has a newer epoch, in which none of them can take effect."""
        self._pending = None
        self._unknown = set()
