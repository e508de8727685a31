"""Loads and writes the registry's log at the broker that leads it. The log is the only partition of its topic."""

from collections.abc import Sequence
from typing import Final

from broker.coordination.effects import Call, Effects, LogRecord, Now, Write
from broker.coordination.shard import Shard, not_coordinator
from broker.errors import OutcomeUnknownError
from broker.node_context import NodeContext
from broker.now_or_later import result_of
from broker.replication.divergence import last_record_epoch
from broker.replication.replica import Replica
from broker.schemas.coordinator import RegistryCoordinator
from broker.schemas.log_events import EVENTS
from broker.schemas.worker_process import WorkerProcess
from broker.steps import collect
from metadata.image import EPOCH_STEP
from schemas.model import NUMBER_MAX, SKIPPED_IDS, Change, HighestId
from schemas.records import decode_entry, encode_change
from schemas.registry import Registry
from wire.codec import DecodeError
from wire.errors import ErrorCode

WRITE_TIMEOUT_MS: Final = 5_000


class RegistryCore:
    """The core that `Shard` drives: the registry's committed state, and the writes that change it."""

    def __init__(self) -> None:
        self.registry = Registry()
        self.effects = Effects[str]()

    def expire(self, now: Now) -> None:
        """Do nothing, because the registry has no deadlines."""

    def write(self, call: Call[ErrorCode], changes: Sequence[Change], records: list[LogRecord]) -> None:
        """Write the records of these changes, and answer `call` with NONE or an error code.

        The changes take effect when they are committed, even if the call has already got a timeout (C1).
        """
        answer = self.effects.once(call)

        def committed(_: Now) -> None:
            for change in changes:
                self.registry.apply(change)
            answer(ErrorCode.NONE)

        self.effects.writes.append(Write(records, committed, lambda code, _: answer(code)))


class RegistryShard(Shard[RegistryCore]):
    """The registry's log during one leader epoch. It serves its coordinator as the `RegistryLog`."""

    events = EVENTS

    def __init__(self, replica: Replica, node: NodeContext, worker: WorkerProcess) -> None:
        super().__init__(replica, RegistryCore(), node, write_timeout_ms=WRITE_TIMEOUT_MS)
        self.coordinator = RegistryCoordinator(self, worker, now_ms=node.clock.wall_ms)
        self._has_unwritten_skip = False

    @property
    def registry(self) -> Registry:
        return self.core.registry

    def _load_record(self, key: bytes, value: bytes, now: Now) -> None:  # noqa: ARG002 - entries have their own times
        try:
            self.registry.apply(decode_entry(key, value))
        except ValueError as error:
            raise DecodeError(str(error)) from None

    def _on_loaded(self) -> None:
        """Skip the schema ids that lost records may have given out, so that no id is used twice (C1).

        If records were damaged, the shard skips as many ids as the log has offsets, because each registration takes at
        least one offset. It also skips `SKIPPED_IDS` for each log loss since the log's last record (G4), such as a
        truncation at a hole. The image may lack some recoveries, but each has added `EPOCH_STEP` to the leader epoch.
        """
        log = self.replica.log
        last_epoch = max(last_record_epoch(log), 0)
        topic = self._node.image.topics.get(log.topic_id)
        losses = sum(epoch > last_epoch for epoch in topic.loss_epochs_of(log.partition)) if topic else 0
        recoveries = (self.leader_epoch - last_epoch) // EPOCH_STEP
        if count := max(losses, recoveries) * SKIPPED_IDS + (log.log_end_offset if self.has_lost_records else 0):
            self.registry.apply(HighestId(min(self.registry.next_id - 1 + count, NUMBER_MAX)))
            self._has_unwritten_skip = True

    async def settle(self) -> None:
        await self.wait_until_written()
        if not self.leads:
            raise not_coordinator()
        # The high watermark may have passed writes whose callbacks have not run yet.
        self.execute(lambda *_: self._advance())
        if self.is_dropped:
            raise not_coordinator()

    async def write(self, changes: Sequence[Change]) -> None:
        if not changes:
            return
        # This write gives the log a record of the current epoch, so the next leader would see no recovery and skip
        # nothing. The skip must therefore be stored with it.
        if self._has_unwritten_skip:
            changes = [HighestId(self.registry.next_id - 1), *changes]
        records = await collect(LogRecord(*encode_change(change)) for change in changes)
        if not self.leads:
            raise not_coordinator()
        call: Call[ErrorCode] = Call()
        code = await result_of(self.ask("", call, lambda core, _: core.write(call, changes, records)))
        if code is not ErrorCode.NONE:
            reason = "the change is not committed, but may still be: the registry's log lacks replicas, or is moving"
            raise OutcomeUnknownError(ErrorCode.COORDINATOR_NOT_AVAILABLE, reason)
        self._has_unwritten_skip = False
