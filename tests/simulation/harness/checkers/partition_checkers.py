"""The checkers of one simulated partition: those of the model cluster, and more for whole nodes."""

from itertools import pairwise

from logstore.partition_log import PartitionLog
from metadata.image import Partition
from tests.broker.replication.model_checkers import Checkers
from tests.simulation.harness.checkers.shadow import BROKERS_VALUE_MAX, NOT_KNOWN, Shadow
from tests.simulation.harness.machines.virtual_loop import OsProcess

NOT_NOTICED = 1 << 62
"""A broker epoch that means: no process of this broker has reported the damage yet."""


class PartitionCheckers(Checkers):
    def __init__(self, node_ids: tuple[int, ...], min_in_sync_replicas: int, sent_by_name: set[int]) -> None:
        self.shadows = {node_id: Shadow() for node_id in node_ids}
        self.min_in_sync_replicas = min_in_sync_replicas
        self.sent: set[int] = set()
        """Values that producers have sent to this partition of this topic."""
        self.failed: set[int] = set()
        """Values whose send was refused with nothing written."""
        self.deleted_to = 0
        """The highest offset before which records were deleted."""
        self.uploaded_to: int | None = None
        """The end of the committed manifest; None unless the topic has remote storage."""
        self.torn: set[int] = set()
        """The nodes on which a power failure may have left a hole, until they open the log again."""
        self._sent_by_name = sent_by_name
        self._lacks_last_write: set[int] = set()
        self._rotten: dict[int, range] = {}
        self._leading_processes: dict[int, OsProcess] = {}
        self._epoch_starts: dict[int, int] = {}
        """The end of the leader's log at the start of each leader epoch."""
        super().__init__(self.shadows)  # type: ignore[arg-type] # a shadow has what the checkers ask of a log

    def deleted(self) -> None:
        """Stop checking, because the topic was deleted."""
        self.state = None

    def appended(self, broker_id: int, first_offset: int) -> None:
        super().appended(broker_id, first_offset)
        self.belongs(broker_id, first_offset)

    def belongs(self, node_id: int, first_offset: int) -> None:
        """S17: every record in the log was sent to this very topic, not to another one with the same name."""
        shadow = self.shadows[node_id]
        for offset in range(first_offset, shadow.log_end_offset):
            value = shadow.record(offset)[1]
            is_of_a_client = value > BROKERS_VALUE_MAX and value != NOT_KNOWN[1]
            holds = value in self.sent or value in self._sent_by_name or not is_of_a_client
            self._require("S17", holds, f"node {node_id} has {value} at", offset)

    def opened(self, node_id: int, log: PartitionLog, *, is_readable: bool, may_have_holes: bool) -> None:
        """A new process has all durable records (S3), lost none at the start of the log (S1), and reports no torn tail
        as damage (S18).

        A hole beyond the durable end is damage: a failed sync or a power failure lost some writes, and not later ones.
        """
        shadow = self.shadows[node_id]
        durable = shadow.durable_end_offset
        shadow.opened(log)
        if node_id in self._lacks_last_write:
            self.lost(node_id, -1, counted=False)
        self.belongs(node_id, log.log_start_offset)
        self.starts_where_it_may(node_id)
        holds = log.log_end_offset >= durable
        if node_id in self.torn and log.damaged_from is not None and log.damaged_from >= durable:
            self.rotten(node_id, range(0))
        self.torn.discard(node_id)
        if node_id not in self.damaged:
            self._require("S3", holds, f"{durable} were durable on node {node_id}, now", log)
            is_whole = log.damaged_from is None or not is_readable or (may_have_holes and log.damaged_from >= durable)
            self._require("S18", is_whole, f"no bit flipped on node {node_id}, but this log is damaged:", log)
        elif self.damaged[node_id] == NOT_NOTICED:
            is_noticed = log.damaged_from is not None
            self._require(
                "S18", holds or is_noticed, f"{durable} were durable on node {node_id}, damage was cut in", log
            )

    def starts_where_it_may(self, node_id: int) -> None:
        """S1: only deleted records are missing at the start of a log; R1: or uploaded ones."""
        start, allowed = self.shadows[node_id].log_start_offset, max(self.deleted_to, self.uploaded_to or 0)
        promise = "S1" if self.uploaded_to is None else "R1"
        self._require(promise, start <= allowed, f"node {node_id}'s log starts at {start}, deleted up to", allowed)

    def leads(self, broker_id: int, broker_epoch: int, leader_epoch: int) -> None:
        super().leads(broker_id, broker_epoch, leader_epoch)
        self._epoch_starts.setdefault(leader_epoch, self.shadows[broker_id].log_end_offset)

    def state_changed(self, state: Partition, broker_epochs: dict[int, int]) -> None:
        """S8: a replica joins only when it has all records that its leader had at the start of the epoch."""
        before = self.state
        super().state_changed(state, broker_epochs)
        for node_id in self._lacks_last_write & {*state.in_sync_replicas} - {*(before or state).in_sync_replicas}:
            self._lacks_last_write.remove(node_id)
            self.damaged.pop(node_id, None)
            held = self.matching(node_id)
            self._require(
                "S29", held >= len(self.committed), f"{node_id} is in sync with {held} of", len(self.committed)
            )
        if before is None or before.leader_epoch != state.leader_epoch:
            return
        start = self._epoch_starts.get(state.leader_epoch, 0)
        for joiner in {*state.in_sync_replicas} - {*before.in_sync_replicas} - self.damaged.keys():
            held = self.shadows[joiner].durable_end_offset
            self._require("S8", held >= start, f"{joiner} joins with {held}, and its leader's epoch begins at", start)

    def lost_last_write(self, node_id: int) -> None:
        """Note that a replica may lack its end without knowing it. It must be complete when it is in sync again."""
        self._lacks_last_write.add(node_id)
        self.lost(node_id, -1, counted=True)

    def rotten(self, node_id: int, offsets: range) -> None:
        """Note a flipped bit in these records, until the replica's log was emptied (`was_emptied`)."""
        self._rotten[node_id] = offsets
        self.lost(node_id, NOT_NOTICED, counted=True)

    def was_emptied(self, node_id: int) -> None:
        """Forget flipped bits of a log that was deleted or truncated fully; the replica still counts as damaged."""
        self._rotten.pop(node_id, None)
        if self.damaged.get(node_id) == NOT_NOTICED:
            self.damaged[node_id] = -1

    def was_truncated(self, node_id: int) -> None:
        """Handle a truncation; only a full one removes flipped bits."""
        shadow = self.shadows[node_id]
        if shadow.log_start_offset == shadow.log_end_offset:
            self.was_emptied(node_id)

    def watermark_moved(self, broker_id: int) -> None:
        self.starts_where_it_may(broker_id)
        if broker_id not in self.damaged:
            unsynced = self.shadows[broker_id].unsynced_bytes_called_durable()
            self._require("S3", not unsynced, f"node {broker_id} takes unsynced bytes for durable:", unsynced)
            super().watermark_moved(broker_id)

    def _leader_is_complete(self, broker_id: int) -> None:
        if broker_id not in self.damaged:
            super()._leader_is_complete(broker_id)

    def led_append(self, os_process: OsProcess, offset: int) -> None:
        """S10: only one process appends in a leader epoch; a restarted one needs a new epoch."""
        epoch = self.shadows[os_process.address].record(offset)[0]
        known = self._leading_processes.setdefault(epoch, os_process)
        self._require(
            "S10", known is os_process, f"node {os_process.address}, restarted, appends in leader epoch", epoch
        )

    def answers_in(self, leader_epoch: int, asked_in: int, fetch: object) -> None:
        """S7: a leader answers only fetches of its own epoch."""
        self._require("S7", asked_in == leader_epoch, f"{fetch}, of epoch {asked_in}, is answered in", leader_epoch)

    def seen(self, offset: int, value: int) -> None:
        """S12: a value that was read is the committed one and never changes."""
        known = self.committed[offset][1] if offset < len(self.committed) else None
        self._require("S12", known == value, f"read {value} at {offset}, committed is", known)

    def in_sequence(self, placed: list[tuple[int, int]]) -> None:
        """S14: the acknowledged offsets of an idempotent producer have the order of its sequences."""
        for (before, offset_before), (sequence, offset) in pairwise(placed[-8:]):
            holds = offset > offset_before
            self._require("S14", holds, f"sequence {before} lies at {offset_before}, {sequence} at", offset)

    def called_out_of_order(self, values: list[int], placed: list[tuple[int, int]]) -> None:
        """S13: a batch that follows the producer's last acknowledged one is never out of order.

        Unless the producer's last records are deleted, from which a new replica would learn its state.
        """
        last_offset = placed[-1][1] if placed else 0
        may_be = self.state is None or self.deleted_to > last_offset
        self._require("S13", may_be, f"{values} are called out of order, they follow what lies at", last_offset)

    def healed(self) -> None:
        """After healing: S1 on every assigned replica; S13, no value twice; S15, no value of a failed send."""
        if self.state is None:
            return
        where: dict[int, int] = {}
        for offset, (_, value) in enumerate(self.committed):
            if value <= BROKERS_VALUE_MAX:
                continue
            self._require("S13", value not in where, f"{value} lies at {offset} and at", where.get(value))
            self._require("S15", value not in self.failed, f"the send of {value} failed, it lies at", offset)
            where[value] = offset
        for node_id in self.state.replicas:
            if self.damaged.get(node_id, NOT_NOTICED) == NOT_NOTICED:
                self._has_all_acknowledged(node_id)

    def _has_all_acknowledged(self, node_id: int) -> None:
        """S1, except for records with flipped bits that the replica has not read."""
        self.starts_where_it_may(node_id)
        shadow = self.shadows[node_id]
        waived = self._rotten.get(node_id, range(0)) if node_id in self.damaged else range(0)
        for offset, value in self.acknowledged.items():
            if offset >= shadow.log_start_offset and offset not in waived:
                held = shadow.record(offset)[1] if offset < shadow.log_end_offset else None
                self._require("S1", held == value, f"replica {node_id} has {held} at {offset}", value)
