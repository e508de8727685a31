"""Checks that the coordinator has a partition in the transaction, before the producer first writes there (KIP-890).

Records that the coordinator does not know of would get no marker. They would hold the last stable offset for ever (T3),
or end with the producer's next transaction (T1). The coordinator's answer stays valid only under three conditions: no
marker of that producer has arrived since the question, this broker leads in the same epoch, and the partition knows no
newer coordinator.
"""

from dataclasses import dataclass
from typing import Final

from broker.producer import Producer
from broker.replication.replica import Replica
from wire.errors import ErrorCode, RefusedError

_FENCING: Final = frozenset({ErrorCode.INVALID_PRODUCER_EPOCH, ErrorCode.INVALID_PRODUCER_ID_MAPPING})


@dataclass(eq=False)
class Guard:
    """Records whether a producer's marker has reached a partition while batches of that producer were being verified.

    All verifications of the producer on the partition share one guard, from their question until their append.
    """

    has_seen_marker: bool = False


class Verification:
    """The coordinator's answer to whether one partition is in a producer's transaction, kept until the append."""

    def __init__(self, replica: Replica, producer: Producer, guard: Guard) -> None:
        self._producer = producer
        self._guard = guard
        self._leader_epoch = replica.leader_epoch
        self.coordinator_epoch = -1
        self.refusal: RefusedError | None = None

    @property
    def is_fenced(self) -> bool:
        """Whether the coordinator has said that the producer may write nothing more (T4)."""
        return self.refusal is not None and self.refusal.code in _FENCING

    def check(self, replica: Replica) -> None:
        """Raise RefusedError unless the producer may append; call it in the same loop iteration as the append."""
        if self.refusal is not None:
            raise RefusedError(self.refusal.code, self.refusal.message)
        if (
            self._guard.has_seen_marker
            or replica.leader_epoch != self._leader_epoch
            or replica.log.coordinator_epoch_of(self._producer.producer_id) > self.coordinator_epoch
        ):
            raise _outdated_error(replica)


def check_verified(replica: Replica, producer: Producer, verifications: dict[Replica, Verification]) -> None:
    """Raise RefusedError unless the producer may append to the replica. Call it in the append's loop iteration.

    A replica that has no entry in `verifications` passes if the producer's transaction is already open in its log. It
    also passes if it does not lead, because the append then refuses the batch.
    """
    if (verification := verifications.get(replica)) is not None:
        # An isolated leader reaches no coordinator either. But after that error a producer would stay with it (L6).
        if replica.is_isolated:
            raise replica.isolated_error()
        verification.check(replica)
    elif replica.is_leader and not replica.log.has_open_transaction(*producer):
        raise _outdated_error(replica)


def _outdated_error(replica: Replica) -> RefusedError:
    return RefusedError(
        ErrorCode.CONCURRENT_TRANSACTIONS,
        f"{replica.name}: the transaction may have ended while it was verified; nothing was written, try again",
    )
