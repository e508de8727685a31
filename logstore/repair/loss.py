"""Decide what takes the place of a gap whose batches no replica can supply (S18).

Placeholders cover the lost offsets, because a log that allowed holes would not notice later losses.

The gap may have held the marker of any transaction that was open before it. Without that marker, an aborted transaction
would join the producer's next commit (T1). So each such transaction gets a marker inside the lost offsets, with the
outcome that the log's abort index has. A needless marker only splits a transaction into two with the same outcome.
"""

from __future__ import annotations

from itertools import pairwise
from typing import TYPE_CHECKING, Final, NamedTuple

from crc32c import crc32c

from logstore.log.aborts import find_aborts
from logstore.log.damage import note_damage
from logstore.producers.replay import BrokenHeadersError
from logstore.repair.patch import segment_of
from logstore.segments.batch_walk import SCAN_BYTES
from logstore.segments.gaps import MARKER_BYTES_MAX
from wire.markers import Marker, read_marker
from wire.placeholders import build_placeholder
from wire.record_batch import ATTRIBUTES_AT, CRC_AT, MAX_TIMESTAMP_AT

if TYPE_CHECKING:
    from collections.abc import Iterator

    from logstore.partition_log import PartitionLog
    from logstore.producers.producer_state import ProducerState
    from logstore.segments.gaps import LogGap
    from wire.record_batch import RecordBatch

_PRODUCER_ID_AT: Final = MAX_TIMESTAMP_AT + 8


class Guess(NamedTuple):
    """A transaction whose marker may be lost. Unless it `is_aborted`, it ends with its producer's next marker."""

    producer_id: int
    first_offset: int
    is_aborted: bool


class LostRange(NamedTuple):
    """The lost offsets [offset, next_offset), and the markers that take the last of them."""

    offset: int
    next_offset: int
    markers: tuple[Marker, ...] = ()
    guesses: tuple[Guess, ...] = ()


def state_before(log: PartitionLog, gap: LogGap) -> ProducerState:
    """Return the producer state at the start of a gap. Raises KAFKA_STORAGE_ERROR or OSError."""
    try:
        return log.producers.state_at(log.segments, gap.offset)
    except BrokenHeadersError as found:
        note_damage(log, found.segment, found.broken)
        raise


def open_transaction_starts(state: ProducerState) -> dict[int, int]:
    """Return the first offset of each open transaction, by producer id."""
    if state.transactions is None:
        return {}
    return {producer_id: start.offset for producer_id, start in state.transactions.open.items()}


def plan_loss(log: PartitionLog, gap: LogGap) -> LostRange:
    """Return the loss of an inner gap. Raises KAFKA_STORAGE_ERROR or OSError."""
    damaged = segment_of(log, gap).read_at(min(gap.size_bytes, SCAN_BYTES), gap.position)
    markers_max = gap.markers_max(damaged) if log.producers.has_transactions else 0
    if not markers_max:
        return LostRange(gap.offset, gap.next_offset)
    state = state_before(log, gap)
    first_offsets = open_transaction_starts(state)
    aborts = find_aborts(log, gap.offset, gap.offset + 1)
    abort_offsets = {abort.producer_id: abort.marker_offset for abort in reversed(aborts)}  # each producer's first
    still_open_ids = {
        transaction.producer_id for transaction in log.open_transactions() if transaction.first_offset < gap.offset
    }
    aborted_later_ids = {producer_id for producer_id, offset in abort_offsets.items() if offset >= gap.next_offset}
    continued_ids = still_open_ids | aborted_later_ids

    def likeliest_first(producer_id: int) -> tuple[bool, bool, bool, int]:
        commits = producer_id not in abort_offsets
        fails_crc, lacks_id = _doubts(damaged, producer_id)
        return commits, fails_crc, lacks_id, producer_id

    # The gap's bytes limit how many markers it can have held, so the likeliest producers come first.
    ended_ids = sorted(first_offsets.keys() - continued_ids, key=likeliest_first)
    marked_ids = ended_ids[:markers_max]
    unmarked_ids = ended_ids[markers_max:]
    markers = []
    guesses = []
    for producer_id in marked_ids:
        is_aborted = producer_id in abort_offsets
        markers.append(_marker_of(state, producer_id, commits=not is_aborted))
        if is_aborted:
            # The index does not say which of its aborts a replay has guessed, so all are named.
            guesses.append(Guess(producer_id, first_offsets[producer_id], is_aborted=True))
    guesses += [Guess(producer_id, first_offsets[producer_id], is_aborted=False) for producer_id in unmarked_ids]
    return LostRange(gap.offset, gap.next_offset, tuple(markers), tuple(guesses))


def _marker_of(state: ProducerState, producer_id: int, *, commits: bool) -> Marker:
    return Marker(
        producer_id=producer_id,
        producer_epoch=state.entries[producer_id].epoch,
        commits=commits,
        coordinator_epoch=max(0, state.coordinator_writes(producer_id).coordinator_epoch),
    )


def _doubts(damaged: bytes, producer_id: int) -> tuple[bool, bool]:
    """Return whether the CRC fails with this producer's id in the header, and whether the bytes lack that id.

    The CRC counts first, because a flipped bit can turn the id of one producer into that of another.
    """
    id_bytes = producer_id.to_bytes(8)
    covered = damaged[ATTRIBUTES_AT:_PRODUCER_ID_AT] + id_bytes + damaged[_PRODUCER_ID_AT + 8 : MARKER_BYTES_MAX]
    fails_crc = crc32c(covered).to_bytes(4) != damaged[CRC_AT:ATTRIBUTES_AT]
    lacks_id = id_bytes not in damaged
    return fails_crc, lacks_id


def loss_of(placeholders: list[RecordBatch]) -> LostRange:
    """Return the loss for which another replica has written these placeholders."""
    markers = filter(None, (read_marker(batch) for batch in placeholders if batch.is_control))
    return LostRange(placeholders[0].base_offset, placeholders[-1].next_offset, tuple(markers))


def placeholders(log: PartitionLog, loss: LostRange, offset: int, next_offset: int) -> Iterator[bytearray]:
    """Yield the placeholders for the offsets [offset, next_offset) of a loss. None spans two leader epochs (S4)."""
    epochs = log.leader_epochs
    first_marker_offset = loss.next_offset - len(loss.markers)
    markers = dict(enumerate(loss.markers, first_marker_offset))
    epoch_changes = {entry.start_offset for entry in epochs.starts()[1:]}
    starts = markers.keys() | epoch_changes
    inner_starts = sorted(start for start in starts if offset < start < next_offset)
    for first, end in pairwise([offset, *inner_starts, next_offset]):
        epoch = epochs.epoch_for(max(first, log.log_start_offset))
        if epoch is None:  # the history was rebuilt without this batch
            epoch = min((entry.epoch for entry in epochs.starts()), default=0)
        yield build_placeholder(first, end, epoch, markers.get(first))
