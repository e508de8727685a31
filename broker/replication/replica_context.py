"""What all replicas of a broker share, and the errors for clients of a leader that may have been replaced.

Such a leader cannot commit a write (S2, S7), but it could refuse one wrongly: its own log end may be out of date, and
the new leader might accept the request. So it sends the client to look for the leader instead: at once if its session
has ended, and otherwise if it can't confirm that it still leads (S23).
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple, Protocol
from uuid import UUID

from broker.async_purgatory import AsyncPurgatory
from broker.clock import Clock
from broker.errors import ExpectedOffsetError, OutcomeUnknownError
from broker.metrics import BrokerCounts
from broker.replication.leader import EpochInService, no_slow_disks
from broker.replication.stored_records import StoredRecords
from broker.replication.unserved_clients import UnservedClients
from logstore.log_answers import DamagedRangeError
from logstore.partition_log import PartitionLog
from metadata.deciding.disk_speeds import DiskSpeeds
from metadata.requests import InSyncReplicasChange
from wire.errors import ErrorCode, RefusedError

BY_THE_LOG_END: Final = frozenset({ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, ErrorCode.OFFSET_OUT_OF_RANGE})
"""Refusals that depend on the leader's log end and that clients take as final, like that of an `expected_offset`."""
_FINAL_FOR_WRITERS: Final = BY_THE_LOG_END | {ErrorCode.DUPLICATE_SEQUENCE_NUMBER, ErrorCode.INVALID_TXN_STATE}


def rests_on_log_end(error: RefusedError | OutcomeUnknownError) -> bool:
    """Whether a writer takes this refusal as final, although a later leader with a longer log might not give it."""
    return error.code in _FINAL_FOR_WRITERS or isinstance(error, ExpectedOffsetError)


class Leadership(NamedTuple):
    """This broker's leadership of a partition in one leader epoch."""

    key: tuple[UUID, int]
    epoch: int
    successors: frozenset[int]
    """The brokers that the controller could elect in its place."""


class LeadingReplica(Protocol):
    """A `Replica`, as its callbacks use it."""

    log: PartitionLog

    @property
    def key(self) -> tuple[UUID, int]: ...

    @property
    def name(self) -> str: ...

    @property
    def is_leader(self) -> bool: ...

    def wanted_in_sync_change(self) -> InSyncReplicasChange | None:
        """The due change; it counts as requested from now on."""

    def on_in_sync_change_refused(self, change: InSyncReplicasChange, code: ErrorCode) -> None: ...

    def on_in_sync_change_unknown(self, change: InSyncReplicasChange) -> None: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicaContext:
    """The same for all replicas of a broker."""

    broker_id: int
    clock: Clock
    purgatory: AsyncPurgatory
    lag_time_max_ms: int
    epoch_in_service: EpochInService
    """From the latest image: which brokers may join in-sync replicas, and in which broker epoch."""
    on_in_sync_change_wanted: Callable[[LeadingReplica], None]
    """The leader's in-sync replicas may have to change: request `wanted_in_sync_change` soon."""
    on_follower_disconnected: Callable[[LeadingReplica], None]
    """As `on_in_sync_change_wanted`, but only if the follower does not return within `FOLLOWER_GONE_MS`."""
    on_damage: Callable[[LeadingReplica], object]
    """The replica's log is damaged (S18)."""
    is_up_to_date: Callable[[], bool]
    """Whether this broker's image is recent enough to know all its leaderships (`ControllerSession.is_up_to_date`)."""
    has_live_session: Callable[[], bool]
    """Whether the controller can't have fenced this broker for its silence (`ControllerSession.is_live`)."""
    confirm: Callable[[Leadership], asyncio.Future[bool] | None] = lambda _: None
    """See `LeaderConfirmations.confirm`."""
    on_set_aside: Callable[[], None] = lambda: None
    """Records were set aside for good (S21)."""
    dating_ms: Callable[[], int] | None = None
    """The date for cut tails and `LogAppendTime`, by which they expire (`ClockCheck.dating_ms`); None: wall time."""
    disk_speeds: Callable[[], DiskSpeeds] = no_slow_disks
    store: StoredRecords | None = None
    """Needed for the replicas of tiered logs."""
    counts: BrokerCounts = field(default_factory=BrokerCounts)
    unserved: UnservedClients = field(default_factory=UnservedClients)

    def as_client_error(self, refused: RefusedError, name: str) -> RefusedError:
        """The error for the client: NOT_LEADER_OR_FOLLOWER if `refused` depends on an outdated log end (S12, S15)."""
        if self.is_up_to_date() or not (refused.code in BY_THE_LOG_END or isinstance(refused, ExpectedOffsetError)):
            return refused
        return RefusedError(
            ErrorCode.NOT_LEADER_OR_FOLLOWER,
            f"broker {self.broker_id} had no contact with the controller for a while and may not lead {name} any more: "
            "nothing was done, ask again for its leader",
        )

    def lost_leadership_error(self, name: str) -> OutcomeUnknownError:
        """The error for a writer whose leader resigned (S15)."""
        return OutcomeUnknownError(
            ErrorCode.NOT_LEADER_OR_FOLLOWER,
            f"broker {self.broker_id} no longer leads {name}: what was being written may or may not be kept",
        )

    def as_client_damage_error(self, refused: RefusedError, name: str, in_sync_replicas: Sequence[int]) -> RefusedError:
        """Return the error for damaged records that another replica has: a reader must not skip them (S1, S18)."""
        if not isinstance(refused, DamagedRangeError) or len(in_sync_replicas) < 2:
            return refused
        return RefusedError(
            ErrorCode.NOT_LEADER_OR_FOLLOWER,
            f"broker {self.broker_id} found damage on its disk and hands {name} over: ask its next leader, which has "
            "these records",
        )
