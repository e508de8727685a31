"""What a log remembers of its idempotent producers: for each producer id, its epoch and its last five batches.

The module uses no files and no clocks. It upholds S13: a (producer id, epoch, sequence) gets at most one offset
(KIP-98, KIP-360). The leader calls `check` before it writes. Leader, follower and recovery call `learn` for each batch
in the log, so their states agree below the same offset.

An unknown producer must begin with sequence 0, unless this log may have forgotten it. A log forgets a producer when the
producer expires, when memory is short (`producer_table.py`), or when its records were deleted before this replica was
made. Then any sequence is accepted, as in Kafka since KIP-360.

Compaction may keep an older batch of a forgotten producer and remove its last one. A state that is learned from such a
log then expects a sequence that was used long ago. So a known producer may skip ahead, but only if this state has met a
hole after that producer's last batch (`holes_end`). Its next batch ends the exception.

Kafka accepts any sequence from every unknown producer. Here that would let the log refuse the first of two batches in
flight and write the second. The first batch would then be refused for ever, or librdkafka would take it for written
(S1). For the same reason, a producer that may have been forgotten can't begin above a sequence that was refused.
Kafka's clients treat DUPLICATE_SEQUENCE_NUMBER as a success without an offset, so that answer is given only for
sequences that were certainly written (`ProducerEntry.run`).

A producer also arrives with a higher sequence if its topic was restored, or deleted and created again. One batch does
not distinguish that case from a batch that overtakes another, but a retry does: Kafka's clients repeat their oldest
unanswered batch first. So such a producer may begin with the lowest sequence that it was asked to repeat (`invite`).

A producer expires `producer.id.expiration.ms` after its last append. Kafka compares the timestamp of the producer's
newest record with the wall clock. Kraft uses a monotonic clock (S20), so that neither a clock jump nor an old timestamp
turns a retry into a second record. The time starts again with each restart. A producer with an open transaction is
never forgotten (T1).

A marker takes no sequence. After a marker of the same epoch, the sequences go on. A marker of a higher epoch fences the
older epochs (T4), and the sequences begin at 0 again. The batches that a group coordinator writes for a transaction
have no sequences either.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Final, NamedTuple

from crc32c import crc32c

from logstore.producers.producer_entry import (
    BATCHES_REMEMBERED,
    NO_WRITES,
    RUN_MAX,
    UNKNOWN_RUN,
    UNPLACED,
    CoordinatorWrites,
    ProducedBatch,
    ProducerEntry,
    append_entries,
    last_offset_of,
    pack_after_batch,
    pack_after_writes,
    split_entries,
)
from logstore.producers.producer_table import NEVER, ProducerTable
from logstore.producers.transactions import Transactions
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import SEQUENCE_MAX

if TYPE_CHECKING:
    from collections.abc import Sequence

    from logstore.segments.aborted_transactions import Abort
    from wire.markers import Marker
    from wire.record_batch import RecordBatch

REFUSED_MAX: Final = 10_000
"""The most producers of which one log remembers a refused batch. The earliest refusal is forgotten first."""
SORTED_BY_ID_MAX: Final = 20_000
"""Snapshots up to this size are sorted when they are loaded.

Releases up to 0.5.0 wrote about 10,000 producers at most, in the order of their ids instead of their last offsets.
"""
NOTHING_FORGOTTEN: Final = -1
ANYTHING_FORGOTTEN: Final = 2**63 - 1

# Kafka's file also begins with version (1 or 2) and CRC32C of the rest; it holds one batch per producer.
SNAPSHOT_VERSION: Final = 1001
TRANSACTIONS_VERSION: Final = 1002
"""The version of a snapshot that includes transactions.

Only logs with transactions use it, so that a release without transactions can read the snapshots of all other logs.
"""
_SNAPSHOT_HEAD: Final = struct.Struct(">hIqI")  # version crc forgotten_up_to producers
_CRC_END: Final = 6


class SnapshotError(ValueError):
    """The bytes are not an intact snapshot of a producer state."""


class ProducerSnapshot(NamedTuple):
    """A producer state at one offset. It never changes, so any thread may use it."""

    packed: dict[int, bytes]
    forgotten_up_to: int
    transactions: bytes | None

    def needs(self, batch: RecordBatch) -> bool:
        """Return whether `batch` is one of its producer's remembered batches, or that producer's last marker."""
        packed = self.packed.get(batch.producer_id)
        return packed is not None and ProducerEntry(packed).names_offset(batch.last_offset)

    def render(self) -> bytearray:
        """Return the content of a snapshot file, with the producers in the order of their last offsets."""
        version = SNAPSHOT_VERSION if self.transactions is None else TRANSACTIONS_VERSION
        data = bytearray(_SNAPSHOT_HEAD.pack(version, 0, self.forgotten_up_to, len(self.packed)))
        append_entries(data, iter(self.packed.values()), has_writes=self.transactions is not None)
        data.extend(self.transactions or b"")
        struct.pack_into(">I", data, 2, crc32c(memoryview(data)[_CRC_END:]))
        return data


NO_PRODUCERS: Final = ProducerSnapshot({}, NOTHING_FORGOTTEN, None)


class RefusedBatch(NamedTuple):
    """The first of a producer's batches that the log has refused for now, and that the producer will send again."""

    epoch: int
    base_sequence: int
    behind_count: int
    """How many more batches may still be in flight behind this batch."""
    is_invited: bool = False
    """Whether the producer may begin with this batch, although the log has none of its earlier sequences."""


class ProducerState:
    """The producers that one log remembers."""

    __slots__ = ("_refused", "entries", "holes_end", "transactions")

    def __init__(self, *, forgotten_up_to: int = NOTHING_FORGOTTEN) -> None:
        self.entries = ProducerTable({}, forgotten_up_to=forgotten_up_to)
        self.holes_end = 0
        """The offset below which compaction may have removed batches that this state has never learned."""
        self.transactions: Transactions | None = None
        """The log's transactions, or None until the log has a transactional batch."""
        self._refused: dict[int, RefusedBatch] = {}
        """The first refused batch of each producer (see `note_refused`), by producer id.

        An entry is removed as soon as the log has a new batch of that producer.
        """

    @property
    def forgotten_up_to(self) -> int:
        """The greatest producer id that the log may have forgotten. Unknown producers up to it may use any sequence."""
        return self.entries.forgotten_up_to

    @property
    def knows_nothing(self) -> bool:
        """Whether the state has no producer and may have forgotten any, like that of a log that was just emptied."""
        return self.forgotten_up_to == ANYTHING_FORGOTTEN and not self.entries

    def snapshot(self) -> ProducerSnapshot:
        transactions = None if self.transactions is None else self.transactions.render()
        return ProducerSnapshot(self.entries.packed.copy(), self.forgotten_up_to, transactions)

    def is_in_transaction(self, producer_id: int) -> bool:
        return self.transactions is not None and producer_id in self.transactions.open

    def accepts_any_sequence(self, producer_id: int, epoch: int) -> bool:
        """Return whether the producer may use any sequence, as the log may have forgotten its batches of `epoch`."""
        known = self.entries.get(producer_id)
        if known is None:
            return producer_id <= self.forgotten_up_to
        if known.epoch == epoch and known.run == UNKNOWN_RUN:
            return True
        return known.epoch <= epoch and self._may_be_outdated(producer_id, known)

    def _may_be_outdated(self, producer_id: int, known: ProducerEntry) -> bool:
        """Return whether compaction may have removed later batches of the producer than those in its entry."""
        if not self.holes_end or self.is_in_transaction(producer_id):
            return False
        return UNPLACED < known.last_batch_offset < self.holes_end

    def _skips_removed_batches(self, batch: RecordBatch, known: ProducerEntry) -> bool:
        """Return whether the batch is ahead of its producer's entry, and compaction may have removed those between."""
        if batch.base_sequence <= 0 or not self._may_be_outdated(batch.producer_id, known):
            return False
        if batch.producer_epoch != known.epoch:
            return batch.producer_epoch > known.epoch
        return 0 < (batch.base_sequence - known.next_sequence) & SEQUENCE_MAX <= RUN_MAX

    def lacks_batches_of(self, producer_id: int, epoch: int) -> bool:
        """Return whether the log knows no batch of the producer, or only markers of its present epoch."""
        known = self.entries.get(producer_id)
        return known is None or (known.epoch == epoch and not known.batch_count)

    # ---- before an append

    def check(self, batches: Sequence[RecordBatch]) -> list[ProducedBatch] | None:
        """Return None if `batches` may be appended, or their offsets in the log if all of them are duplicates.

        Otherwise raise a RefusedError, and nothing may be written:
        - OUT_OF_ORDER_SEQUENCE_NUMBER if sequences are missing, or if duplicates come together with new batches.
        - NOT_ENOUGH_REPLICAS instead, if the missing batch was just refused and will come again (see `note_refused`).
        - DUPLICATE_SEQUENCE_NUMBER if a batch was written so long ago that its offset is forgotten.
        - INVALID_PRODUCER_EPOCH if a newer epoch has fenced the producer.
        - INVALID_TXN_STATE if the producer has an open transaction, and a batch is not a part of it.
        """
        try:
            if len(batches) == 1:
                duplicate = self._duplicate(batches[0], self.entries.get(batches[0].producer_id))
                duplicates = None if duplicate is None else [duplicate]
            else:
                duplicates = self._duplicates(batches)
        except RefusedError as error:
            if error.code == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER:
                self._check_follows_no_refused(batches[0])
            raise
        if duplicates is None and self.transactions is not None:
            for batch in batches:
                self._check_joins_transaction(batch)
        return duplicates

    def note_refused(self, batch: RecordBatch) -> None:
        """Remember a refused batch that its producer will send again, because more batches may be in flight behind it.

        Those batches must not overtake it, even if the log accepts any sequence from the producer (S1).

        Nor should they get OUT_OF_ORDER_SEQUENCE_NUMBER. After that error, librdkafka raises its epoch and gives new
        sequences to its unanswered batches in all partitions, so the batches that were written already are written a
        second time (S13). They get an error that every client simply retries instead.
        """
        producer_id = batch.producer_id
        epoch = batch.producer_epoch
        sequence = batch.base_sequence
        if sequence < 0:
            return
        known = self._refused.get(producer_id)
        if known is not None and known.is_invited and known.epoch == epoch:
            self.invite(batch)
        elif self.accepts_any_sequence(producer_id, epoch):
            if self._is_lowest_refused(batch):
                self._remember_refused(batch, is_invited=False)
        elif self.expects(producer_id, epoch, sequence):
            self._remember_refused(batch, is_invited=False)

    def invite(self, batch: RecordBatch) -> bool:
        """Let a producer without batches in this log begin with a refused batch when it sends that batch again.

        Return False, and change nothing, if the log has batches of the producer or has refused an earlier batch.

        Call this only for a client that repeats its batches in order, and call it for each refused batch that will
        come again. A batch with a lower sequence then takes the invitation over, so that no batch overtakes it (S1).
        """
        producer_id = batch.producer_id
        epoch = batch.producer_epoch
        if batch.base_sequence < 0 or self.accepts_any_sequence(producer_id, epoch):
            return False
        if not self.lacks_batches_of(producer_id, epoch) or not self._is_lowest_refused(batch):
            return False
        self._remember_refused(batch, is_invited=True)
        return True

    def _is_lowest_refused(self, batch: RecordBatch) -> bool:
        known = self._refused.get(batch.producer_id)
        if known is None or batch.producer_epoch > known.epoch:
            return True
        return batch.producer_epoch == known.epoch and batch.base_sequence <= known.base_sequence

    def _remember_refused(self, batch: RecordBatch, *, is_invited: bool) -> None:
        # A repeated refusal goes to the end, because the batches behind it are about to arrive again (S1).
        self._refused.pop(batch.producer_id, None)
        if len(self._refused) >= REFUSED_MAX:
            del self._refused[next(iter(self._refused))]
        self._refused[batch.producer_id] = RefusedBatch(
            batch.producer_epoch, batch.base_sequence, BATCHES_REMEMBERED - 1, is_invited
        )

    def _is_invited(self, batch: RecordBatch) -> bool:
        known = self._refused.get(batch.producer_id)
        if known is None or not known.is_invited:
            return False
        return known.epoch == batch.producer_epoch and known.base_sequence == batch.base_sequence

    def _check_overtakes_none(self, batch: RecordBatch) -> None:
        refused = self._refused.get(batch.producer_id)
        if (
            refused is not None
            and batch.producer_epoch == refused.epoch
            and batch.base_sequence > refused.base_sequence
        ):
            raise _out_of_order(
                f"{_producer_name(batch)} is out of order: the next sequence is {refused.base_sequence}"
            )

    def _check_follows_no_refused(self, batch: RecordBatch) -> None:
        """Raise NOT_ENOUGH_REPLICAS if a batch that is out of order may have been in flight behind a refused batch.

        A producer has at most five batches in flight, so only four get this answer for each refusal. After that the
        producer must have given up the refused batch, and needs to learn that its sequences have a gap.
        """
        refused = self._refused.get(batch.producer_id)
        if refused is None or batch.producer_epoch != refused.epoch or refused.behind_count == 0:
            return
        self._refused[batch.producer_id] = RefusedBatch(
            refused.epoch, refused.base_sequence, refused.behind_count - 1, refused.is_invited
        )
        raise RefusedError(
            ErrorCode.NOT_ENOUGH_REPLICAS,
            f"{_producer_name(batch)} was not written, because the batch with base_sequence {refused.base_sequence} was"
            " refused before it: send both again, in order",
        ) from None

    def check_marker(self, marker: Marker, *, bumps_epoch: bool) -> None:
        """Raise INVALID_PRODUCER_EPOCH or TRANSACTION_COORDINATOR_FENCED if the marker is out of date.

        `bumps_epoch` says that the marker has a higher epoch than the transaction that it ends (KIP-890). An open
        transaction with the marker's own epoch is then the producer's next transaction, which a late copy of the marker
        must not end.
        """
        known = self.entries.get(marker.producer_id)
        if known is None:
            return
        name = f"the marker of producer_id {marker.producer_id}, producer_epoch {marker.producer_epoch}"
        is_late = bumps_epoch and marker.producer_epoch == known.epoch and self.is_in_transaction(marker.producer_id)
        if marker.producer_epoch < known.epoch or is_late:
            raise RefusedError(ErrorCode.INVALID_PRODUCER_EPOCH, f"{name} is fenced by writes of epoch {known.epoch}")
        if marker.coordinator_epoch < known.coordinated.coordinator_epoch:
            raise RefusedError(
                ErrorCode.TRANSACTION_COORDINATOR_FENCED,
                f"{name} has coordinator_epoch {marker.coordinator_epoch}, and the last one had"
                f" {known.coordinated.coordinator_epoch}",
            )

    def _check_joins_transaction(self, batch: RecordBatch) -> None:
        if not self.is_in_transaction(batch.producer_id):
            return
        epoch = self.entries[batch.producer_id].epoch
        if not batch.is_transactional or batch.producer_epoch != epoch:
            raise RefusedError(
                ErrorCode.INVALID_TXN_STATE,
                f"{_producer_name(batch)} is no part of the producer's open transaction of epoch {epoch}: commit or"
                " abort that first",
            )

    def _duplicates(self, batches: Sequence[RecordBatch]) -> list[ProducedBatch] | None:
        # A batch may continue an earlier batch of the same append. `ahead` has the entries as they would be by then.
        ahead: dict[int, ProducerEntry] = {}
        duplicates = []
        for batch in batches:
            known = ahead.get(batch.producer_id) or self.entries.get(batch.producer_id)
            duplicate = self._duplicate(batch, known)
            if duplicate is not None:
                duplicates.append(duplicate)
            elif batch.producer_id >= 0:
                packed = pack_after_batch(batch.producer_id, known, batch.producer_epoch, _unplaced(batch))
                ahead[batch.producer_id] = ProducerEntry(packed)
        if not duplicates:
            return None
        if len(duplicates) < len(batches) or not _are_adjacent(duplicates):
            raise _out_of_order("some of these batches were written before, others not: send each batch separately")
        return duplicates

    def _duplicate(self, batch: RecordBatch, known: ProducerEntry | None) -> ProducedBatch | None:
        """Return the offsets of `batch` in the log if it is a duplicate, or None if it may be appended.

        `known` is the entry of its producer. Raise the errors that `check` describes for a wrong sequence or epoch.
        """
        if batch.producer_id < 0:
            return None
        if known is None or (self.holes_end and self._skips_removed_batches(batch, known)):
            if batch.base_sequence > 0 and batch.producer_id > self.forgotten_up_to and not self._is_invited(batch):
                raise _out_of_order(f"{_producer_name(batch)} is not known here: its first sequence must be 0")
            self._check_overtakes_none(batch)
            return None
        if batch.producer_epoch != known.epoch:
            _check_epoch(batch, known)
            return None
        if known.run == UNKNOWN_RUN:
            self._check_overtakes_none(batch)
        if batch.base_sequence == known.next_sequence or batch.base_sequence < 0 or known.run == UNKNOWN_RUN:
            return None
        if not known.batch_count and self._is_invited(batch):
            return None
        duplicate = known.duplicate_of(batch)
        if duplicate is None:
            if known.batch_count and known.has_written(batch):
                raise RefusedError(
                    ErrorCode.DUPLICATE_SEQUENCE_NUMBER,
                    f"{_producer_name(batch)} was written before the last {BATCHES_REMEMBERED} batches of its producer:"
                    " its offset is not known",
                )
            raise _out_of_order(f"{_producer_name(batch)} is out of order: the next sequence is {known.next_sequence}")
        return duplicate

    # ---- batches in the log

    def expects(self, producer_id: int, epoch: int, base_sequence: int) -> bool:
        """Return whether a batch header has the producer fields that one would expect next in the log.

        That is so for the producer's next sequence, for sequence 0 of a new epoch, and for a batch without a producer.
        False does not prove damage, because producers may have been forgotten, or their batches compacted away.
        """
        if producer_id < 0:
            return epoch < 0 and base_sequence < 0
        known = self.entries.get(producer_id)
        if known is not None and epoch == known.epoch:
            return base_sequence == known.next_sequence
        return base_sequence == 0 and (known is None or epoch > known.epoch)

    def learn(self, producer_id: int, epoch: int, batch: ProducedBatch, *, now_ms: int, is_young: bool = False) -> None:
        """Remember a batch that is in the log as its producer's newest batch, even if `check` would refuse it.

        `is_young` says that the producer has sent the batch just now. Otherwise the age of the batch is unknown.
        """
        if self._refused:
            self._refused.pop(producer_id, None)
        packed = pack_after_batch(producer_id, self.entries.get(producer_id), epoch, batch)
        self.entries.put(producer_id, packed, now_ms, is_young=is_young)

    def learn_transactional(
        self, producer_id: int, epoch: int, batch: ProducedBatch, *, now_ms: int, is_young: bool = False
    ) -> None:
        """Remember a transactional batch of a producer or group coordinator, and open its transaction if needed."""
        if batch.base_sequence >= 0:
            self.learn(producer_id, epoch, batch, now_ms=now_ms, is_young=is_young)
        else:
            last = self.coordinator_writes(producer_id)
            writes = last._replace(last_offset=batch.last_offset, timestamp_ms=batch.timestamp_ms)
            self._learn_coordinated(producer_id, epoch, writes, now_ms, is_young=is_young)
        self._used_transactions().begin(producer_id, batch.base_offset, now_ms=now_ms)

    def learn_marker(
        self, marker: Marker, *, offset: int, timestamp_ms: int, now_ms: int, is_young: bool = False
    ) -> Abort | None:
        """Remember a marker, and end its producer's transaction. Return the `Abort` if a transaction was aborted."""
        writes = CoordinatorWrites(marker.coordinator_epoch, offset, offset, timestamp_ms)
        self._learn_coordinated(marker.producer_id, marker.producer_epoch, writes, now_ms, is_young=is_young)
        return self._used_transactions().end(marker.producer_id, offset, commits=marker.commits)

    def coordinator_writes(self, producer_id: int) -> CoordinatorWrites:
        known = self.entries.get(producer_id)
        return NO_WRITES if known is None else known.coordinated

    def _learn_coordinated(
        self, producer_id: int, epoch: int, writes: CoordinatorWrites, now_ms: int, *, is_young: bool
    ) -> None:
        known = self.entries.get(producer_id)
        may_be_forgotten = producer_id <= self.entries.forgotten_up_to
        packed = pack_after_writes(producer_id, known, epoch, writes, may_be_forgotten=may_be_forgotten)
        self.entries.put(producer_id, packed, now_ms, is_young=is_young)

    def _used_transactions(self) -> Transactions:
        return self.transactions or self._set_transactions(Transactions())

    def _set_transactions(self, transactions: Transactions) -> Transactions:
        self.transactions = transactions
        self.entries.in_transaction = transactions.open
        return transactions

    # ---- forgetting

    def expire(self, before_ms: int, count_max: int = NEVER) -> int:
        """Forget up to `count_max` producers whose last append was before `before_ms`, and return their number."""
        return self.entries.expire(before_ms, count_max)

    def accept_unknown_producers(self) -> None:
        """Accept any sequence from unknown producers (KIP-360), because their batches may have been removed."""
        self.entries.forgotten_up_to = ANYTHING_FORGOTTEN

    def note_hole(self, end_offset: int) -> None:
        """Note that compaction has removed batches just below `end_offset`, before this state could learn them."""
        self.accept_unknown_producers()
        self.holes_end = max(self.holes_end, end_offset)

    # ---- snapshots

    def render(self) -> bytes:
        """Return the content of a snapshot file. Equal states give equal bytes."""
        return bytes(self.snapshot().render())

    @classmethod
    def parse(cls, data: bytes, *, now_ms: int) -> ProducerState:
        """Parse a snapshot file; raises SnapshotError."""
        if len(data) < _SNAPSHOT_HEAD.size:
            raise SnapshotError(f"{len(data)} bytes are no snapshot")
        version, crc, forgotten_up_to, count = _SNAPSHOT_HEAD.unpack_from(data)
        if version not in (SNAPSHOT_VERSION, TRANSACTIONS_VERSION) or crc != crc32c(memoryview(data)[_CRC_END:]):
            raise SnapshotError(f"version {version}, or the CRC does not match the bytes")
        has_transactions = version == TRANSACTIONS_VERSION
        try:
            packed, end = split_entries(data, _SNAPSHOT_HEAD.size, count, has_writes=has_transactions)
            transactions = Transactions.parse(data[end:], now_ms=now_ms) if has_transactions else None
        except struct.error as error:
            raise SnapshotError(str(error)) from None
        if transactions is None and end != len(data):
            raise SnapshotError("the counts do not fit the bytes")
        if count <= SORTED_BY_ID_MAX:
            packed = dict(sorted(packed.items(), key=lambda item: last_offset_of(item[1])))
        state = cls()
        state.entries = ProducerTable(packed, forgotten_up_to=forgotten_up_to, now_ms=now_ms)
        if transactions is not None:
            state._set_transactions(transactions)
        return state


def _check_epoch(batch: RecordBatch, known: ProducerEntry) -> None:
    if batch.producer_epoch < known.epoch:
        raise RefusedError(
            ErrorCode.INVALID_PRODUCER_EPOCH,
            f"{_producer_name(batch)} is fenced by epoch {known.epoch}: request a new producer id",
        )
    if batch.base_sequence > 0:
        raise _out_of_order(f"{_producer_name(batch)} begins an epoch: its first sequence must be 0")


def _unplaced(batch: RecordBatch) -> ProducedBatch:
    """Describe a batch that is not appended yet, with UNPLACED for its offsets."""
    return ProducedBatch(batch.base_sequence, batch.last_sequence, UNPLACED, UNPLACED, batch.max_timestamp)


def _are_adjacent(batches: list[ProducedBatch]) -> bool:
    ends = [batch.last_offset + 1 for batch in batches[:-1]]
    return batches[0].base_offset != UNPLACED and ends == [batch.base_offset for batch in batches[1:]]


def _producer_name(batch: RecordBatch) -> str:
    return (
        f"producer_id {batch.producer_id}, producer_epoch {batch.producer_epoch}, base_sequence {batch.base_sequence}"
    )


def _out_of_order(message: str) -> RefusedError:
    return RefusedError(ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, message)
