"""Turns the rejected and exhausted jobs of one queue into dead letters, one batch at a time, in a task of its own.

Invariant (Q2): a record is copied only after the state that gives it up is stored, and is finished only after its copy
is committed. A job whose letter a compacted topic would refuse stays dying, and the other jobs pass it. That is checked
before the letter gets its seal, because each unused number would leave a gap among the waiting letters (Q5).

All queues of a node share one `CopyBudget`. Retries count as one destination there, so that any number of unavailable
topics leave memory for the others.
"""

import asyncio
from functools import partial
from itertools import chain, filterfalse
from typing import Final, NamedTuple, Protocol

from broker.disks.page_loader import wait_for_loads
from broker.errors import OutcomeUnknownError
from broker.groups.share.settings import ShareSettings
from broker.groups.share.state import RecordState, SharedPartition
from broker.replication.replica import Replica
from broker.shares.context import QueueGuard, ShareContext
from broker.shares.dead_letters import (
    Facts,
    Letter,
    Origin,
    compacted_config,
    is_refused,
    keyless_reason,
    letter_of,
    resent_bytes_max,
    send_letters,
)
from broker.shares.http_workers import HttpWorkers
from broker.shares.job_finder import JobFinder
from broker.shares.letter_book import LetterBook
from broker.shares.offset_runs import EXHAUSTED, NEVER_MS, REJECTED
from broker.shares.partition import Span
from broker.shares.tracebacks import Delivery
from logstore.log_config import LogConfig
from runtime.background.backoff import wait_for_event
from wire.errors import RefusedError

COPY_PAUSE_S: Final = 1.0
LETTERS_MAX: Final = 250
"""The most letters in a batch, which is built without a pause."""
LETTER_BYTES_MAX: Final = 512 * 1024
"""The size at which a batch of dead letters takes no further letter. Its last letter may take it beyond this size."""


class LetterSource(Protocol):
    """What `LetterWriter` needs of a queue: the facts that a letter names, and a way to store changes."""

    group_id: str
    partition: SharedPartition
    replica: Replica
    settings: ShareSettings
    http_workers: HttpWorkers
    guard: QueueGuard
    is_open: bool
    sequence: int

    def changed(self) -> int: ...

    def store_if_changed(self) -> None: ...

    async def wait_until_stored(self, sequence: int) -> None: ...


class _Rules(NamedTuple):
    """The settings that decide whether a job's letter is refused by a compacted topic."""

    topic_name: str
    config: LogConfig
    copies_record: bool


class LetterWriter:
    """Writes the dead letters of one queue, and retries until they are committed. Used on the node's loop.

    Only its task refers to the queue. A reference cycle would keep a closed queue in memory until a full collection.
    """

    def __init__(self, context: ShareContext, finder: JobFinder, book: LetterBook) -> None:
        self._outage: str | None = None
        """Why the last attempt to write dead letters has failed, or None."""
        self._refused: set[int] = set()
        """The offsets of the dying jobs whose letters are finally refused under `_refused_under`."""
        self._refused_under: _Rules | None = None
        self._has_new_job = asyncio.Event()
        self._context = context
        self._clock = context.node.clock
        self._finder = finder
        self._core = finder.core
        self._book = book
        self._copying: asyncio.Task[None] | None = None

    @property
    def dying_count(self) -> int:
        """The number of jobs that wait for their dead letters."""
        return self._core.counts[REJECTED] + self._core.counts[EXHAUSTED]

    @property
    def failure(self) -> str | None:
        """Why no dying job can get its dead letter now, or None. Trims and draining workers then stop waiting."""
        has_writable_letters = self._outage is None and self.dying_count > len(self._refused)
        return None if has_writable_letters else self.obstacle

    @property
    def obstacle(self) -> str | None:
        """Why some or all dead letters wait, or None."""
        if self._outage is None and self._refused and self._refused_under is not None:
            return keyless_reason(self._refused_under.topic_name)
        return self._outage

    def start(self, queue: LetterSource) -> None:
        """Begin to write, unless that is under way or no job is dying."""
        if self._copying is None and queue.is_open and self.dying_count:
            self._copying = self._context.tasks.start(self._copy_all(queue), "dead letters")
        elif self._refused and self.dying_count > len(self._refused):
            self._has_new_job.set()

    def cancel(self) -> None:
        if self._copying is not None:
            self._copying.cancel()
            self._copying = None

    async def _copy_all(self, queue: LetterSource) -> None:
        while self.dying_count and queue.is_open:
            try:
                with queue.guard:
                    await self._copy_some(queue)
                self._outage = None
            except (RefusedError, OutcomeUnknownError) as error:
                self._outage = error.message
            if self._outage is not None:  # this waits outside the handler, whose traceback has the letters
                await asyncio.sleep(COPY_PAUSE_S)
            elif self._refused:
                has_only_refused = self.dying_count <= len(self._refused)
                await (wait_for_event(self._has_new_job, COPY_PAUSE_S) if has_only_refused else asyncio.sleep(0))
        self._copying = self._outage = None
        self._refused.clear()

    async def _copy_some(self, queue: LetterSource) -> None:
        """Copy one batch of the rejected and exhausted records to the dead letters, and then finish these records."""
        if self._book.begin_sealing(self._random_number(), self._random_number()):
            queue.changed()  # the key is stored before a letter has its seal
        # Take the list before the wait, so that only records are copied whose failure is in the stored state.
        sequence = queue.sequence
        dying = self._core.dead_letters()
        await queue.wait_until_stored(sequence)
        budget = self._context.letter_budget
        destination = None if self._outage else queue.settings.dead_letter_topic
        async with budget.reading(destination):
            if not self._core.limits.has_dead_letters:  # an operator has removed the setting
                for span, _ in dying:
                    self._core.drop(span.first, span.end)
                self._refused.clear()
                queue.changed()
                return
            self._update_refused(queue.settings, [span for span, _ in dying])
            origin = Origin(queue.group_id, queue.replica.topic, queue.partition.partition)
            letters = self._read_letters(queue, origin, [(*span, state) for span, state in dying])
            queue.store_if_changed()
            claim = budget.claim(destination, sum(len(letter.fields) for letter in letters.values()))
        if letters:
            settings = queue.settings
            try:
                await send_letters(self._context, settings, origin, list(letters.values()))
            finally:
                claim.release()
            if queue.settings.dead_letter_topic != settings.dead_letter_topic:
                return  # nobody would look for these letters in the former topic, so the jobs get new ones (S37)
            for offset, letter in letters.items():
                if letter.number is not None and self._core.is_unfinished(offset):
                    self._book.add(letter.number, offset, has_copy=letter.has_copy)
                self._context.tracebacks.forget(self._last_delivery(queue, offset))
                self._core.finish_dead_letters(offset, offset + 1)
            queue.changed()
        elif self._finder.log.loading is not None:
            await wait_for_loads([self._finder.log.loading])
        elif self._finder.failure is not None:
            raise self._finder.failure

    def _update_refused(self, settings: ShareSettings, dying: list[Span]) -> None:
        """Forget the refusals of jobs that are no longer dying, and all refusals if a setting has changed."""
        config = compacted_config(self._context.node, settings.dead_letter_topic)
        rules = None if config is None else _Rules(settings.dead_letter_topic, config, settings.copies_record)
        if rules != self._refused_under:
            self._refused_under = rules
            self._refused.clear()
        if self._refused:
            self._refused.intersection_update(chain.from_iterable(range(span.first, span.end) for span in dying))

    def _random_number(self) -> int:
        """Return a random positive number, made of the low 61 bits of a new UUID, which are all random."""
        return self._context.node.machine.new_id().int % 2**61 + 1

    def _read_letters(
        self, queue: LetterSource, origin: Origin, dying: list[tuple[int, int, int, RecordState]]
    ) -> dict[int, Letter]:
        """Read the first of the `dying` records, as many as fit into one batch, and return their letters by offset.

        A record whose letter would be refused is noted instead.
        """
        jobs = self._finder
        wall_ms = self._clock.wall_ms()
        reads_max = jobs.begin_reads(wall_ms)
        letters: dict[int, Letter] = {}
        size_bytes = 0
        now_ms = self._clock.monotonic_ms()
        bytes_max = resent_bytes_max(
            message_bytes_max=queue.replica.log.config.max_message_bytes,
            body_bytes_max=self._context.node.config.http_body_max_bytes,
        )
        build = partial(letter_of, copies_record=queue.settings.copies_record, resent_bytes_max=bytes_max)
        rules = self._refused_under
        built_count = 0
        for first, end, delivery_count, state in dying:
            offsets = range(max(first, queue.replica.earliest_offset), end)
            for offset in filterfalse(self._refused.__contains__, offsets):
                is_full = built_count >= LETTERS_MAX or size_bytes >= LETTER_BYTES_MAX
                if is_full or jobs.failure is not None or self._finder.log.read_count >= reads_max:
                    return letters
                if (found := jobs.find(offset, end, wall_ms)) is not None:
                    try:
                        record = found.batch.record(offset)
                        reason = self._book.reason(offset)
                        failure = self._last_failure(queue, offset, now_ms, wall_ms)
                        facts = Facts(offset, delivery_count, state, reason, None, *failure)
                        if rules is not None and is_refused(letter := build(record, origin, facts), rules.config):
                            self._refused.add(offset)
                        else:
                            seal = self._book.new_seal(offset, record[1])
                            letter = letters[offset] = build(record, origin, facts._replace(seal=seal))
                        built_count += 1
                        # A letter may omit headers that took long to parse, so its record's size counts too.
                        size_bytes += max(len(letter.fields), len(record[1]))
                    except RefusedError as unreadable:
                        jobs.drop(offset, offset + 1, unreadable)
        return letters

    def _last_failure(
        self, queue: LetterSource, offset: int, now_ms: float, wall_ms: int
    ) -> tuple[str | None, int | None, str | None]:
        """Return the worker, wall time and traceback of a dying job's last failure.

        A later leader knows none of them. It gives the present time, so that a selection by time finds the letter.
        """
        if (run := self._core.run_at(offset)) is None or run.past.given_up_ms == NEVER_MS:
            return None, wall_ms, None
        age_ms = int(now_ms - run.past.given_up_ms)
        traceback = self._context.tracebacks.get(self._last_delivery(queue, offset))
        return queue.http_workers.holder_text(run.past.last_lock), wall_ms - age_ms, traceback

    def _last_delivery(self, queue: LetterSource, offset: int) -> Delivery | None:
        """Name the delivery in which a dying job was given up, if this leader has seen that."""
        if (run := self._core.run_at(offset)) is None or (lock := run.past.last_lock) is None:
            return None
        return queue.group_id, queue.partition, offset, (lock.epoch, lock.number)
