"""Joins a queue's core with its log: finds the records at the offsets that the core wants to give out.

On the way it finishes the offsets that have no record for workers, and counts the jobs that have left the log (Q2).

Invariants: an answer has no more records than its budget allows. A record at its last delivery is alone in its answer,
unless it is known to be harmless. So a job that crashes its worker takes no other jobs with it to the dead letters.
In an ordered queue, nothing is delivered while the key of an unfinished job is unknown (Q9). That one rule covers a new
leader, a retried dead letter, and switching the order on.
"""

from typing import Final, NamedTuple

from broker.event_log import logger
from broker.replication.replica import Replica
from broker.shares.budget import AcquireBudget
from broker.shares.job_batch import JobBatch
from broker.shares.job_log import JobLog
from broker.shares.key_order import KeyOrder
from broker.shares.offset_runs import Lock
from broker.shares.partition import JobCount, SharePartition, Span
from logstore.log_answers import ALL_OFFSETS, DamagedRangeError
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import Buffer

READS_MAX: Final = 8
"""The most reads of the log in one step. A limit is needed because the reads may find nothing but aborted records."""
KEYS_AT_ONCE: Final = 100
KEYS_PER_SPAN: Final = 2
BYTES_PER_SPAN: Final = 2_048
"""How many keys, or bytes of their batches, cost as much time to read as one span of an `AcquireBudget`."""
QUICK_SPANS: Final = 50
"""The work on keys that one queue may do in a loop over many queues that can't pause."""
NO_JOBS: Final = JobCount(0, 0)


class Acquired(NamedTuple):
    """The records that one acquisition has locked. `batches` has exactly the records of `spans`."""

    lock: Lock
    spans: list[Span]
    batches: list[Buffer]


class Found(NamedTuple):
    """The records at the consecutive offsets [first, end), which all lie in `batch`."""

    batch: JobBatch
    first: int
    end: int


class JobFinder:
    """Finds and locks the jobs of one share partition. `has_changed` is set when the core has something to store."""

    def __init__(self, core: SharePartition, replica: Replica, log: JobLog) -> None:
        self.core = core
        self.log = log
        self.has_changed = False
        self.failure: RefusedError | None = None
        """The error with which a read of the log failed in the last step, or None."""
        self.is_behind = False
        """Whether the last step in an ordered queue has reached its limits before it came to a job that may run."""
        self._replica = replica
        self._oldest: tuple[int, int] | None = None

    def has_work(self) -> bool:
        """Return whether `acquire` may find a record, or can at least pass over offsets that have no record."""
        span = self.core.next_span()
        return span is not None and span.first < self.log.end_offset

    def acquire(self, member_id: str | None, lock_ms: int, budget: AcquireBudget, wall_ms: int) -> Acquired | None:
        """Lock the first available records that fit the budget; None if there are none."""
        core = self.core
        end_offset = self.log.end_offset
        reads_max = self._begin(wall_ms)
        lock = core.new_lock(member_id, lock_ms, renews_first=budget.renews_first, number=budget.lock_number)
        spans: list[Span] = []
        parts: dict[JobBatch, list[tuple[int, int]]] = {}
        while (
            budget.records > 0
            and self.log.read_count < reads_max
            and self.failure is None
            and len(spans) < budget.spans
        ):
            span = core.next_span()
            if span is None or span.first >= end_offset:
                break
            is_alone = span.delivery_count + 1 >= core.limits.deliveries_max and core.must_run_alone(span.first)
            end = min(span.end, span.first + (1 if is_alone else budget.records))
            if core.order is None:
                found = self.find(span.first, end, wall_ms)
            else:
                found = self._find_in_order(core.order, span, end, budget, wall_ms)
            if found is None:
                continue
            # A record that must run alone waits for an empty answer to a worker that is idle.
            if is_alone and (budget.has_records or budget.is_busy):
                budget.last_delivery_waits = budget.is_busy
                break
            if (end := self._take(found, budget, lock)) > found.first:
                _add(spans, Span(found.first, end, span.delivery_count + 1))
                _add_part(parts, found.batch, found.first, end)
                if is_alone:
                    budget.records = 0
                    budget.must_run_alone = True
        if not spans:
            self.is_behind = core.order is not None and (budget.spans <= 0 or self.log.read_count >= reads_max)
            return None
        self.has_changed |= not budget.renews_first
        budget.spans -= len(spans)
        return Acquired(lock, spans, [batch.part(taken, is_plain=budget.is_plain) for batch, taken in parts.items()])

    def _take(self, found: Found, budget: AcquireBudget, lock: Lock) -> int:
        """Lock as many of the found records as fit into the budget. Return the offset after the last locked record."""
        batch, first, end = found
        plain_bytes = batch.plain_bytes
        try:
            fitting, size_bytes = batch.fit(first, end, budget.size_bytes, is_plain=budget.is_plain)
        except RefusedError as unreadable:
            self.drop(first, max(end, batch.end), unreadable)
            return first
        if batch.plain_bytes > plain_bytes:
            self.log.count_plain(batch.plain_bytes)
        if not budget.take_bytes(size_bytes):
            budget.records = 0
            return first
        order = self.core.order if first == self.core.next_offset else None
        self.core.acquire(first, fitting, lock)
        if order is not None:
            self.core.note_keys(order, first, batch.keys(first, fitting))
        budget.records = budget.records - (fitting - first) if fitting == end else 0
        budget.has_records = True
        return fitting

    def _find_in_order(
        self, order: KeyOrder, span: Span, end: int, budget: AcquireBudget, wall_ms: int
    ) -> Found | None:
        """Return the first records of `span` below `end`, as far as each is the next job of its key.

        If the first record is not, return None after one piece of work: reading some keys, blocking some jobs, or what
        `find` does without a record. That work is charged to `budget`.
        """
        core = self.core
        first = span.first
        if (unread := core.next_unread(order)) is not None:
            self._read_keys(order, unread, budget, wall_ms)
            return None
        checked_end = min(span.end, first + KEYS_AT_ONCE)
        if order.blocked_by(first) is not None:
            core.block(first, first + (count := order.leading_known(first, checked_end)))
        elif (found := self.find(first, checked_end, wall_ms)) is None:
            return None
        elif first < core.next_offset:
            return Found(found.batch, first, first + order.leading_known(first, min(end, found.end)))
        elif not (keys := self._keys(found, budget)):
            return None
        elif count := order.leading_blocked(keys):
            core.block(first, first + count)  # this needs no write, because the next leader would block them too
            core.note_keys(order, first, keys[:count])
        else:
            return Found(found.batch, first, first + order.leading_free(keys[: end - first]))
        budget.spans -= 1 + count // KEYS_PER_SPAN
        return None

    def _read_keys(self, order: KeyOrder, unread: range, budget: AcquireBudget, wall_ms: int) -> None:
        """Read the keys of the first `unread` jobs, or finish those whose records are gone."""
        core = self.core
        first = unread.start
        keys = list[int | None]()
        if first >= self.log.end_offset:  # a new leader's high watermark may lag
            self.failure = RefusedError(ErrorCode.OFFSET_NOT_AVAILABLE, f"offset {first} can't be read yet")
        # The search is not limited to `unread`, so that one read of the log serves many scattered jobs.
        elif first >= self._replica.earliest_offset and (found := self.find(first, core.next_offset, wall_ms)):
            keys = self._keys(Found(found.batch, first, min(found.end, unread.stop, first + KEYS_AT_ONCE)), budget)
        if self.failure is None and core.is_unfinished(first):
            # A locked job stays unfinished even if its record is gone. It then counts as a job without a key.
            core.note_keys(order, first, keys or [None])
        budget.spans -= 1 + len(keys) // KEYS_PER_SPAN

    def _keys(self, found: Found, budget: AcquireBudget) -> list[int | None]:
        """Return the hashes of the records' keys. If their batch is unreadable, drop its jobs and return no keys."""
        batch, first, end = found
        was_plain = batch.plain_bytes
        try:
            keys = batch.keys(first, end)
        except RefusedError as unreadable:
            self.drop(first, batch.end, unreadable)
            return []
        if not was_plain:
            self.log.count_plain(batch.plain_bytes)
            budget.spans -= batch.plain_bytes // BYTES_PER_SPAN
        return keys

    def _begin(self, wall_ms: int) -> int:
        """Begin a search for jobs, and return the same as `begin_reads`."""
        self.is_behind = False
        return self.begin_reads(wall_ms)

    def begin_reads(self, wall_ms: int) -> int:
        """Begin a step: forget why the last one could not read, and finish the offsets that have left the log.

        Return the log's `read_count` at which the step must end.
        """
        self.failure = self.log.loading = None
        self._count_lost(wall_ms)
        return self.log.read_count + READS_MAX

    def _count_lost(self, wall_ms: int) -> None:
        """Finish the unfinished offsets that retention has deleted."""
        core = self.core
        earliest = self._replica.earliest_offset
        if core.start_offset < earliest:
            self._lose(core.start_offset, earliest, wall_ms)

    def _lose(self, first: int, end: int, wall_ms: int) -> None:
        """Finish the offsets [first, end), which can't be read any more, and count their jobs as expired."""
        new_jobs = self.log.census.count(self.core.next_offset, end)
        self.has_changed |= self.core.pass_over(first, end, new_jobs, wall_ms)

    def note_whole_offsets(self) -> None:
        """Set `whole_from_offset` to the log's end, unless it is set already.

        Every later offset gets a record, so a hole there shows that compaction has removed a record. It is not set
        while a mirror or a restore fills the topic, because these copy the holes of their source.
        """
        if self.core.whole_from_offset < 0 and not self._replica.log.config.mirror_source:
            self.core.whole_from_offset = self._replica.log.log_end_offset

    def _compacted_jobs(self, gap_end: int) -> JobCount:
        """Return how many jobs compaction removed before their first delivery, between `next_offset` and `gap_end`."""
        log = self._replica.log
        census = self.log.census
        first = self.core.next_offset
        if first >= gap_end or not log.may_have_holes or log.config.mirror_source:
            return NO_JOBS
        self.note_whole_offsets()
        # A hole below `whole_from_offset` may be older than the group. It counts as a lost job only if the census has
        # seen a record there.
        whole_from = min(max(first, self.core.whole_from_offset), gap_end)
        older_count = census.count(first, whole_from).at_least
        hole_count = gap_end - whole_from
        later = JobCount(hole_count, hole_count)
        if hole_count and log.producers.has_transactions:
            # Compaction removes aborted records and markers too, and a hole does not show what it was.
            hole_count -= self.log.hidden_count(whole_from, gap_end)
            later = JobCount(*(min(bound, hole_count) for bound in census.count(whole_from, gap_end)))
        return JobCount(older_count + later.at_least, older_count + later.at_most)

    def _given_up_count(self, gap_end: int) -> int:
        """Return how many new offsets before `gap_end` have no record because an operator has accepted their loss."""
        log = self._replica.log
        first = self.core.next_offset
        if log.may_have_holes or not log.log_start_offset <= first < gap_end:
            return 0
        return gap_end - first - self.log.hidden_count(first, gap_end)

    def find(self, first: int, end: int, wall_ms: int) -> Found | None:
        """Return the consecutive records that begin exactly at `first` and end at `end` at the latest.

        The offsets must have no lock. Return None if no record can be read at `first`. In that case, either the offsets
        without a record have been finished, or `failure` says why the log can't be read now.
        """
        core = self.core
        is_new = first == core.next_offset
        try:
            batch = self.log.batch_from(first, ALL_OFFSETS if is_new else end - first)
        except DamagedRangeError as damaged:
            self._lose(first, damaged.next_offset, wall_ms)
            return None
        except RefusedError as refused:
            self.failure = refused
            return None
        if isinstance(batch, int):
            gap_end = batch
        elif first < batch.first:
            gap_end = batch.first
        else:
            try:
                gap_end, found_end = batch.records_from(first, end)
            except RefusedError as unreadable:
                self.drop(first, batch.end, unreadable)
                return None
            if gap_end == first:
                return Found(batch, first, found_end)
        if gap_end <= first:
            self.failure = RefusedError(ErrorCode.OFFSET_NOT_AVAILABLE, f"offset {first} can't be read yet")
            return None
        core.dropped_count += self._given_up_count(gap_end)
        core.pass_over(first, gap_end, self._compacted_jobs(gap_end), wall_ms)
        self.has_changed = True
        return None

    def drop(self, first: int, end: int, unreadable: RefusedError) -> None:
        """Finish and count as dropped the records [first, end), which are malformed or too large for this node to read.

        Health reports the dropped jobs.
        """
        logger().error("jobs dropped", log=self._replica.name, offset=first, end_offset=end, reason=unreadable.message)
        self.core.drop(first, end)
        self.has_changed = True

    def pass_gaps(self, wall_ms: int, spans: int = QUICK_SPANS) -> None:
        """Finish the offsets without a job before the next available record, so that they do not count as lag.

        In an ordered queue, also read keys and block jobs up to the next job that may run, for at most `spans`.
        """
        core = self.core
        reads_max = self._begin(wall_ms)
        budget = AcquireBudget(1, 0)
        budget.spans = spans
        while self.failure is None:
            unread = None if core.order is None else core.next_unread(core.order)
            if unread is None and not self.has_work():
                return
            if self.log.read_count >= reads_max or budget.spans <= 0:
                self.is_behind = core.order is not None
                return
            if core.order is not None and unread is not None:  # an operator needs the keys even if no job may run
                self._read_keys(core.order, unread, budget, wall_ms)
                continue
            span = core.next_span()
            assert span is not None
            if core.order is None:
                found = self.find(span.first, span.end, wall_ms)
            else:
                found = self._find_in_order(core.order, span, span.first + 1, budget, wall_ms)
            if found is not None:
                return

    def oldest_timestamp_ms(self) -> int | None:
        """The timestamp of the first unfinished record; None if there is none, or it can't be read now."""
        offset = self.core.start_offset
        if self._oldest is None or self._oldest[0] != offset:
            if offset >= self.log.end_offset:
                return None
            try:
                batch = self.log.batch_from(offset, 1)
                if isinstance(batch, int) or batch.records_from(offset, offset + 1) != (offset, offset + 1):
                    return None
                self._oldest = offset, batch.record(offset)[0]
            except RefusedError:
                return None
        return self._oldest[1]


def _add(spans: list[Span], span: Span) -> None:
    if spans and spans[-1].end == span.first and spans[-1].delivery_count == span.delivery_count:
        spans[-1] = Span(spans[-1].first, span.end, span.delivery_count)
    else:
        spans.append(span)


def _add_part(parts: dict[JobBatch, list[tuple[int, int]]], batch: JobBatch, first: int, end: int) -> None:
    """Add the offsets [first, end) to the ranges that the answer takes from `batch`.

    Batches are compared by their first offset, because the same batch may have been read a second time meanwhile.
    """
    last = next(reversed(parts), None)
    parts.setdefault(last if last is not None and last.first == batch.first else batch, []).append((first, end))
