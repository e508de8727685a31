"""Seeded histories of one partition: a model of Kafka as the source, mirrors that die, and a model of the log here.

The source has overlapping transactions and elections. In half of the histories it also has compaction and retention, in
the others unclean elections. Its fetches begin before the offset, end within a batch, and may be damaged on the way.
"""

from collections import Counter
from dataclasses import dataclass
from random import Random

from msgspec.structs import replace

from broker.backups.copied_batches import check_copied
from cli.mirroring.partition_mirror import Append, Fingerprint, PartitionMirror, StartAt, StoppedError
from tests.broker.replication.model_checkers import ViolationError
from wire.errors import RefusedError
from wire.markers import Marker, build_marker
from wire.messages.fetch import AbortedTransaction, EpochEndOffset, PartitionData
from wire.record_batch import Compression, RecordBatch, build_batch, rebuild_batch, stamp
from wire.record_filter import empty_batch
from wire.records import encode_records

STEPS = 150
PRODUCERS = (1, 2, 3)


@dataclass
class Transaction:
    producer_id: int
    first_offset: int
    commits: bool | None = None
    marker_offset: int = -1


@dataclass
class Stored:
    batch: RecordBatch
    transaction: Transaction | None = None


def values_in(batch):
    return {record.offset: record.value for record in batch.records()}


class SourceLog:
    def __init__(self, rng):
        self.rng = rng
        self.start = self.end = rng.choice([0, 0, 1000, 2**40])
        self.epoch = 0
        self.log: list[Stored] = []
        self.open: dict[int, Transaction] = {}
        self.aborted: list[Transaction] = []
        self.epoch_starts = {0: self.start}
        self.committed = {}
        """The value at each offset that was ever committed in this history, also if it is gone."""
        self.compacted = set()
        self._values = 0
        self._records_max = rng.choice([1, 3])

    @property
    def stable(self):
        return max(self.start, min([self.end, *(one.first_offset for one in self.open.values())]))

    def _append(self, buffer, transaction=None):
        stamp(buffer, 0, base_offset=self.end, leader_epoch=self.epoch)
        self.log.append(Stored(batch := RecordBatch(bytes(buffer), 0), transaction))
        self.end = batch.next_offset
        return batch

    def write(self):
        rng, producer_id, transaction = self.rng, self.rng.choice([-1, 9, *PRODUCERS]), None
        if producer_id in PRODUCERS:
            transaction = self.open.setdefault(producer_id, Transaction(producer_id, self.end))
        self._values += 3
        fields = [
            (b"k", b"%030d" % (self._values + index), (), 0) for index in range(rng.randint(1, self._records_max))
        ]
        producer = {} if producer_id < 0 else {"producer_id": producer_id, "producer_epoch": 0, "base_sequence": 0}
        codec = rng.choice([Compression.NONE, Compression.LZ4])
        built = build_batch(fields, compression=codec, is_transactional=transaction is not None, **producer)
        batch = self._append(built, transaction)
        if transaction is None:
            self.committed |= values_in(batch)

    def end_transaction(self):
        if self.open:
            transaction = self.open.pop(self.rng.choice(sorted(self.open)))
            transaction.commits, transaction.marker_offset = self.rng.random() < 0.6, self.end
            for one in self.log:
                if one.transaction is transaction and transaction.commits:
                    self.committed |= values_in(one.batch)
            self.aborted += [] if transaction.commits else [transaction]
            self._append(build_marker(Marker(transaction.producer_id, 0, transaction.commits, 0), timestamp_ms=0))

    def elect(self):
        self.epoch += 1
        self.epoch_starts[self.epoch] = self.end

    def compact(self):
        """Take a batch out, leave it empty, or leave the first of several records."""
        closed = [one for one in self.log[:-1] if one.batch.next_offset <= self.stable and not one.batch.is_control]
        if not closed or not (one := self.rng.choice(closed)).batch.record_count:
            return
        old, way = one.batch, self.rng.choice(["out", "empty", "first"][: 2 + (one.batch.record_count > 1)])
        self.compacted |= set(list(values_in(old))[way == "first" :])
        if way == "out":
            self.log.remove(one)
        elif way == "empty":
            one.batch = RecordBatch(bytes(empty_batch(old)), 0)
        else:
            payload = b"".join(encode_records([(b"k", old.records()[0].value, (), 0)], 0))
            times = {"base_timestamp": 0, "max_timestamp": 0}
            rebuilt = rebuild_batch(old, payload, attributes=old.attributes & ~7, record_count=1, **times)
            one.batch = RecordBatch(bytes(rebuilt), 0)

    def trim(self):
        self.start = self.rng.choice([self.stable, *[self.rng.randint(self.start, self.stable)] * 3])
        self.log = [one for one in self.log if one.batch.next_offset > self.start]

    def truncate(self):
        """An unclean election, to a point at which no transaction is open."""
        spans = [one.transaction for one in self.log if one.transaction is not None]
        points = [
            offset
            for offset in (one.batch.base_offset for one in self.log[-8:])
            if not any(one.first_offset < offset and not 0 <= one.marker_offset < offset for one in spans)
        ]
        if points:
            self.end = end = self.rng.choice(points)
            self.log = [one for one in self.log if one.batch.base_offset < end]
            self.open.clear()
            self.aborted = [one for one in self.aborted if one.marker_offset < end]
            self.committed = {offset: value for offset, value in self.committed.items() if offset < end}
            self.epoch_starts = {epoch: start for epoch, start in self.epoch_starts.items() if start < end}
            self.elect()

    def fetch(self, offset, last_epoch, max_bytes):
        """As Kafka answers a reader of committed records; None: out of range."""
        if offset < self.start:
            return None
        bounds = {"high_watermark": self.end, "last_stable_offset": self.stable, "log_start_offset": self.start}
        if last_epoch >= 0:
            end = min((start for epoch, start in self.epoch_starts.items() if epoch > last_epoch), default=self.end)
            known = max((epoch for epoch in self.epoch_starts if epoch <= last_epoch), default=last_epoch)
            if known < last_epoch or end < offset:
                return PartitionData(diverging_epoch=EpochEndOffset(known, end), **bounds)
        if offset > self.end:
            return None
        batches = [one.batch for one in self.log if offset < one.batch.next_offset <= self.stable]
        data = b"".join(one.buffer for one in batches)[: max(max_bytes, batches[0].size_bytes if batches else 0)]
        aborted = [
            AbortedTransaction(one.producer_id, one.first_offset) for one in self.aborted if one.marker_offset >= offset
        ]
        return PartitionData(records=memoryview(data), aborted_transactions=aborted, **bounds)


class History:
    def __init__(self, seed):
        self.rng = rng = Random(seed)
        self.source = SourceLog(rng)
        self.counts = Counter()
        self.start = self.end = 0
        self.records = {}
        self.last = None
        self.copied = []
        self.mirrors = [None] * rng.choice([1, 2])
        self.excused = [range(self.source.start)]
        """Offsets that were deleted before anything was copied, or that a mirror has reported as lost."""
        self.abandoned = []
        """The committed records of the histories that unclean elections have ended."""
        rare = [self.source.compact] * 3 + [self.source.trim] if seed % 2 else [self._elect_uncleanly]
        self._rare = [*rare, self.source.elect, self.source.elect, self._kill, self._kill]

    def run(self):
        rng, source = self.rng, self.source
        for _ in range(STEPS):
            usual = [source.write, source.write, source.end_transaction, *[self._step] * 4]
            rng.choice(self._rare if rng.random() < 0.12 else usual)()
        self._promote()
        return self.counts

    def _kill(self):
        self.mirrors[self.rng.randrange(len(self.mirrors))] = None

    def _elect_uncleanly(self):
        """Often the mirrors have caught up before it, and producers are faster than they afterwards."""
        rng, source = self.rng, self.source
        if self.abandoned and rng.random() < 0.8:
            return
        for step in [*[source.end_transaction] * len(PRODUCERS), *[self._step] * 12] * rng.randint(0, 1):
            step()
        self.abandoned.append(dict(source.committed))
        source.truncate()
        for _ in range(rng.choice([0, 12])):
            source.write()

    def _new_mirror(self):
        is_kept = self.last is not None and self.start < self.end
        last = Fingerprint.of(self.last) if is_kept else None
        return PartitionMirror(start_offset=self.start, end_offset=self.end, last=last)

    def _step(self):
        rng, index = self.rng, self.rng.randrange(len(self.mirrors))
        mirror = self.mirrors[index] = self.mirrors[index] or self._new_mirror()
        try:
            if rng.random() < 0.5:
                self._fetch(mirror, is_damaged=rng.random() < 0.03)
            elif not self._write(mirror) or rng.random() < 0.05:  # refused, or its answer is lost
                self.mirrors[index] = None
        except StoppedError as error:
            if not self.abandoned and "damaged" not in str(error):
                raise ViolationError("M1", f"the source has lost nothing, but {error}") from None
            self.counts["stops"] += 1
            self.mirrors[index] = None
        self._check_group(mirror)

    def _fetch(self, mirror, *, goal=None, is_damaged=False):
        source = self.source
        data = source.fetch(mirror.fetch_offset, mirror.last_epoch, self.rng.choice([1, 300, 700, 10**6]))
        if data is not None:
            if is_damaged and data.records:
                damaged = bytearray(data.records)
                damaged[RecordBatch(damaged, 0).size_bytes - 2] ^= 1
                data = replace(data, records=memoryview(damaged))
            mirror.on_fetch(data, goal=goal)
        if mirror.needs_tail:
            mirror.on_tail([Fingerprint.of(batch) for batch in self.copied if batch.next_offset > mirror.tail_offset])
        if data is None or mirror.needs_bounds:
            is_new = not mirror.position
            lost = mirror.on_bounds(source.start, source.end)
            self.excused.append(range(source.start) if is_new else lost)
            self.counts["losses"] += bool(lost)

    def _write(self, mirror, *, evens_end_at=None):
        """Returns whether the mirror may go on."""
        if (write := mirror.next_write(evens_end_at=evens_end_at)) is None:
            return True
        if isinstance(write, StartAt):
            if write.start_offset > min(self.end, self.source.start):
                raise ViolationError("M1", f"{write} is after the end, or after the source's start")
            self.start = max(self.start, write.start_offset)
        elif mirror.end_offset != self.end:
            return False
        elif isinstance(write, Append):
            self._append(write)
        else:
            marker = build_marker(Marker(0, 0, commits=True, coordinator_epoch=0), timestamp_ms=0)
            stamp(marker, 0, base_offset=write.end_offset - 1, leader_epoch=0)
            self.last, self.end = RecordBatch(marker, 0), write.end_offset
            self.counts["markers"] += 1
        mirror.on_written(write)
        self._check_records()
        return True

    def _append(self, write):
        try:
            batches = check_copied(write.batches, expected_offset=self.end)
        except RefusedError as refused:
            raise ViolationError("M3" if "producer" in refused.message else "M1", refused.message) from None
        for batch in batches:
            try:
                self.records |= values_in(batch)
            except RefusedError:
                raise ViolationError("M1", f"{batch} is damaged") from None
            self.counts["records"] += batch.record_count
        self.copied += batches
        self.last, self.end = batches[-1], batches[-1].next_offset

    def _is_copy_of(self, committed):
        return all(committed.get(offset) == value for offset, value in self.records.items()) and all(
            offset in self.records or offset in self.source.compacted or any(offset in one for one in self.excused)
            for offset in committed
            if offset < self.end
        )

    def _check_records(self):
        if not any(map(self._is_copy_of, (self.source.committed, *self.abandoned))):
            raise ViolationError("M1", f"up to {self.end} the copy has the committed records of no history")

    def _check_group(self, mirror):
        """Any offset of a group at the source: it has read all records before it."""
        there = self.rng.randint(self.source.start, self.source.end)
        if (here := mirror.capped(there)) is not None and here > min(there, self.end):
            raise ViolationError("M4", f"a group at {there} is put at {here}, and the copy ends at {self.end}")

    def _promote(self):
        source = self.source
        if self._elect_uncleanly in self._rare and not self.abandoned:
            self._elect_uncleanly()
        while source.open:
            source.end_transaction()
        mirror, is_continued = self._new_mirror(), self.end <= source.end and self._is_copy_of(source.committed)
        try:
            for _ in range(2 * STEPS):
                self._fetch(mirror, goal=source.end)
                self._write(mirror, evens_end_at=source.end)
                if mirror.lag == 0 and mirror.next_write(evens_end_at=source.end) is None:
                    break
        except StoppedError as error:
            if is_continued:
                raise ViolationError("M1", f"the source continues the copy, but {error}") from None
            self.counts["refused promotions"] += 1
            return
        if (self.start, self.end) != (source.start, source.end) or not self._is_copy_of(source.committed):
            raise ViolationError("M1", f"promoted with {self.start}..{self.end} of {source.start}..{source.end}")
        self.counts["promotions"] += 1
