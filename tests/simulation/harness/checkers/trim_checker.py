"""S36: once a trim has succeeded, no reader gets its records again.

All kinds of runs have this checker. It sees each read that a replica serves to a client, a queue or a backup. It judges
the offset that was asked for, so the trimmed part of the first batch is no finding. A run has no leader of 0.13.0, and
the checker knows the invariant's other exceptions.
"""

import contextlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

from broker import record_deletion
from broker.replication.replica import Fetched, Replica
from metadata.image import Partition
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.machines.virtual_loop import current_process

if TYPE_CHECKING:
    from tests.simulation.harness.checkers.watch import Key
    from tests.simulation.harness.machines.cluster import SimulatedCluster


@dataclass
class Trim:
    offset: int
    leader_epoch: int
    absent_ids: set[int]
    """The replicas that were fenced during the trim, and have not joined the in-sync replicas since."""


class TrimChecker:
    def __init__(self, cluster: "SimulatedCluster") -> None:
        self.era: Callable[[], int | None] = lambda: 0
        """Changes when an operator restores something, and is None meanwhile. Runs with an operator replace it."""
        self.trims_count = 0
        self._cluster = cluster
        self._trims: dict[tuple[Key, int | None], Trim] = {}

    @contextlib.contextmanager
    def installed(self) -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            for owner, name, wrapper in (
                (record_deletion, "trim", self._trim),
                (Replica, "lead", self._lead),
                (Replica, "fetch_now", self._read),
                (Replica, "fetch_from_follower", self._read),
            ):
                stack.enter_context(patch.object(owner, name, wrapper(getattr(owner, name))))
            yield

    def _trim(self, real: Any) -> Any:
        async def trim(replica: Replica, before_offset: int, **how: Any) -> int:
            era = self.era()
            offset = replica.high_watermark if before_offset == record_deletion.UP_TO_HIGH_WATERMARK else before_offset
            start_offset: int = await real(replica, before_offset, **how)
            earlier = self._trims.get((replica.key, era))
            if era is not None and (earlier is None or earlier.offset <= offset):
                absent_ids = {broker.broker_id for broker in how["image"]().brokers.values() if broker.fenced}
                self._trims[replica.key, era] = Trim(offset, replica.leader_epoch, absent_ids)
                self.trims_count += 1
            return start_offset

        return trim

    def _lead(self, real: Any) -> Any:
        def lead(replica: Replica, state: Partition, **how: Any) -> None:
            real(replica, state, **how)
            trim = self._trims.get((replica.key, self.era()))
            if trim is None or state.leader_epoch < trim.leader_epoch:
                return
            was_only_eligible = state.leader in trim.absent_ids
            follows_loss = max(replica.loss_epoch, replica.doubtful_epoch) > trim.leader_epoch
            if was_only_eligible or follows_loss:
                trim.offset = min(trim.offset, replica.earliest_offset)
            trim.absent_ids -= set(state.in_sync_replicas)

        return lead

    def _read(self, real: Any) -> Any:
        def read(replica: Replica, offset: int, **how: Any) -> Fetched | None:
            fetched: Fetched | None = real(replica, offset, **how)
            if fetched is not None and fetched.slice.data:
                self._cluster.watch.check(self._is_not_trimmed, replica, offset)
            return fetched

        return read

    def _is_not_trimmed(self, replica: Replica, offset: int) -> None:
        trim = self._trims.get((replica.key, self.era()))
        if trim is None or offset >= trim.offset:
            return
        was_replaced_before = replica.is_leader and replica.leader_epoch < trim.leader_epoch
        if not was_replaced_before:
            what = f"node {current_process().address} serves offset {offset} of {replica.name}"
            raise ViolationError("S36", f"{what}, after a trim to {trim.offset} has succeeded")
