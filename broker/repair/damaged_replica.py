"""What a broker remembers about one damaged replica until it is whole again (S18). The log itself has the gaps."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import pairwise

from broker.reconciler import Reconciler
from broker.repair.core import Phase
from broker.repair.donors import Responses
from broker.replication.replica import Replica
from logstore.damage_repair import LogGap


@dataclass
class DamagedReplica:
    replica: Replica
    phase: Phase = Phase.NONE
    responses: dict[LogGap, Responses] = field(default_factory=dict)
    """Why each gap is still there after the last attempt."""
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Held by whatever writes into the log's gaps."""
    is_due: asyncio.Event = field(default_factory=asyncio.Event)
    copying: asyncio.Task[None] | None = None

    @property
    def is_damaged(self) -> bool:
        """Whether the repair still has work: the log is damaged, open, and on a disk that is online."""
        log = self.replica.log
        return log.damaged_from is not None and not log.is_closed and log.disk.failure is None

    @contextmanager
    def in_phase(self, phase: Phase, reconciler: Reconciler) -> Iterator[None]:
        """Keep the replica out of its role during the block. The reconciler has acted on that when the block begins."""
        key = self.replica.key
        self.phase = phase
        try:
            reconciler.reconcile_soon([key])
            reconciler.replica(*key)  # reconciles it at once
            yield
        finally:
            self.phase = Phase.NONE
            reconciler.reconcile_soon([key])

    def open_responses(self) -> dict[LogGap, Responses]:
        """Return the responses about the gaps that the log still has, in the order of the gaps."""
        return {gap: self.responses[gap] for gap in self.replica.log.retained_gaps if gap in self.responses}

    def verify(self) -> None:
        """Assert that the log, its replica and this object agree about the damage."""
        replica = self.replica
        log = self.replica.log
        assert log.gaps == log.segments.gaps(), log
        assert all(earlier.next_offset <= later.offset for earlier, later in pairwise(log.gaps)), log.gaps
        assert set(log.lost_gaps) <= set(log.gaps), log.lost_gaps
        if log.stopped_from is None:
            assert all(gap.offset < gap.next_offset <= log.log_end_offset for gap in log.gaps), log.gaps
            assert not replica.must_be_copied, replica
        assert replica.repair is None or not replica.repair.done(), replica
