"""Checks that the coordinator has a partition in the transaction, before the producer first writes there (KIP-890).

Records that the coordinator does not know of would get no marker: they would hold the last stable offset for ever (T3),
or end with the producer's next transaction (T1). The coordinator's answer is valid only while no marker of that
producer has arrived since the question, this broker leads in the same epoch, and the partition knows no newer
coordinator.
"""

from dataclasses import dataclass

from broker.producer import Producer
from broker.replication.replica import Replica
from wire.errors import ErrorCode, RefusedError


@dataclass(eq=False)
class Guard:
    """Shared by the verifications of one producer on one partition, from their question to their append."""

    has_seen_marker: bool = False


class Verification:
    """Of one producer on one partition."""

    def __init__(self, replica: Replica, producer: Producer, guard: Guard) -> None:
        self._producer = producer
        self._guard = guard
        self._leader_epoch = replica.leader_epoch
        self.coordinator_epoch = -1
        self.refusal: RefusedError | None = None

    def check(self, replica: Replica) -> None:
        """Raise RefusedError unless the producer may append; call it in the same turn of the loop as the append."""
        if self.refusal is not None:
            raise RefusedError(self.refusal.code, self.refusal.message)
        if (
            self._guard.has_seen_marker
            or replica.leader_epoch != self._leader_epoch
            or replica.log.coordinator_epoch_of(self._producer.producer_id) > self.coordinator_epoch
        ):
            raise _outdated_error(replica)


def check_verified(replica: Replica, producer: Producer, verifications: dict[Replica, Verification]) -> None:
    """As `Verification.check`; a producer whose transaction is open in the log needs none."""
    if (verification := verifications.get(replica)) is not None:
        verification.check(replica)
    elif replica.is_leader and not replica.log.has_open_transaction(*producer):
        raise _outdated_error(replica)


def _outdated_error(replica: Replica) -> RefusedError:
    return RefusedError(
        ErrorCode.CONCURRENT_TRANSACTIONS,
        f"{replica.name}: the transaction may have ended while it was verified; nothing was written, try again",
    )
