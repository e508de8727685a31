"""Judges dead letters at the leader of their jobs' partition, and makes those jobs available again.

A letter is only a claim that a record has failed. The job is always the original record, and only if the group has
sealed the letter, the letter still waits, and the log still has that very record (Q6). No lock is touched, so workers
may run meanwhile.
"""

from broker.replication.fetched import visible_batches
from broker.shares.calls import LetterAction, LetterClaim, LetterFate, ReviewLetters
from broker.shares.job_batch import JobBatch
from broker.shares.queue import Queue
from broker.steps import Pace
from logstore.log_answers import DamagedRangeError
from wire.errors import ErrorCode, RefusedError


async def review_letters(queue: Queue, call: ReviewLetters) -> list[LetterFate]:
    """Return the fate of each letter when it is stored. Raises RefusedError; some letters may be cleared then."""
    review, pace, fates = _Review(queue, call), Pace(), []
    for claim in call.claims:
        fates.append(await review.judge(claim))
        await pace.pause_if_due()
    if call.action is not LetterAction.LOOK:
        await _wait_until_stored(queue)
    return fates


async def discard_all(queue: Queue) -> int:
    """End the wait of all letters, also of those that have left their topic; returns their number."""
    count, queue.core.dead_count = queue.core.dead_count, 0
    queue.letters.remove_all()
    queue.letters.cleared_count += count
    await _wait_until_stored(queue)
    return count


async def _wait_until_stored(queue: Queue) -> None:
    """It writes even if nothing has changed: only a write proves that no later leader has opened the state."""
    sequence = queue.changed()
    await queue.writer.wait_until_saved()
    if not queue.is_saved(sequence):
        raise queue.unavailable_error()


class _Review:
    def __init__(self, queue: Queue, call: ReviewLetters) -> None:
        self._queue = queue
        self._action = call.action
        self._is_chosen = call.is_chosen
        self._batch: JobBatch | None = None
        """The last one that was read, since letters of one batch often follow each other."""

    async def judge(self, claim: LetterClaim) -> LetterFate:
        queue, offset = self._queue, claim.offset
        if (fate := self._refusal(claim)) is not None:
            return fate
        seal = queue.letters.read_seal(offset, claim.seal or "")
        if (
            self._action is LetterAction.LOOK
            and queue.replica.earliest_offset <= offset < queue.replica.log.log_start_offset
        ):
            return LetterFate.WAITING  # a list is not worth a download from the store
        if self._action is not LetterAction.DISCARD:
            fields = await self._read(offset)
            if fields is None or (seal is not None and seal.digest != queue.letters.digest(fields)):
                return LetterFate.GONE
        if self._action is LetterAction.LOOK:
            return LetterFate.WAITING
        # Another request may have cleared the letter during the read. Nothing waits from here on.
        return self._refusal(claim) or self._clear(offset, None if seal is None else seal.number)

    def _refusal(self, claim: LetterClaim) -> LetterFate | None:
        queue = self._queue
        if not queue.is_open:
            raise queue.unavailable_error()
        if (seal := queue.letters.read_seal(claim.offset, claim.seal or "")) is not None:
            return None if queue.letters.is_waiting(seal.number) else LetterFate.CLEARED_BEFORE
        if not queue.unsealed_count:
            return LetterFate.UNKNOWN
        if queue.letters.has_cleared_unsealed(claim.offset):
            return LetterFate.CLEARED_BEFORE
        # The group counts letters that it can't recognise. A person may vouch for one, as a reset would.
        return None if self._is_chosen else LetterFate.UNSEALED

    def _clear(self, offset: int, number: int | None) -> LetterFate:
        queue, core = self._queue, self._queue.core
        # After a reset or a truncation the record may be a job already, or lie ahead of the group.
        revives = self._action is LetterAction.RETRY and offset < core.next_offset and not core.is_unfinished(offset)
        if revives and core.unfinished_count >= core.limits.unfinished_max:
            return LetterFate.NO_SPACE
        if number is None and self._action is LetterAction.RETRY and not revives:
            return LetterFate.CLEARED_BEFORE
        if number is not None and not queue.letters.remove(number):
            return LetterFate.SCATTERED
        if revives:
            core.revive(offset)
        core.dead_count -= 1
        queue.letters.cleared_count += 1
        if number is None:
            queue.letters.note_cleared_unsealed(offset, is_last=not queue.unsealed_count)
        queue.changed()
        return LetterFate.CLEARED

    async def _read(self, offset: int) -> bytes | None:
        """The encoded key, value and headers of the record; None if workers can't get one at this offset."""
        replica, batch = self._queue.replica, self._batch
        if not replica.earliest_offset <= offset < replica.log.log_end_offset:
            return None
        try:
            if batch is None or not batch.first <= offset < batch.end:
                batch = self._batch = await self._fetch(offset)
            if batch is None or batch.records_from(offset, offset + 1) != (offset, offset + 1):
                return None
            return batch.record(offset)[1]
        except RefusedError as refused:
            is_lost = refused.code in (ErrorCode.OFFSET_OUT_OF_RANGE, ErrorCode.INVALID_RECORD)
            if is_lost or isinstance(refused, DamagedRangeError):
                return None
            raise

    async def _fetch(self, offset: int) -> JobBatch | None:
        """The first batch from `offset` on, unless workers do not see it. This waits for a download from the store."""
        replica, committed_only = self._queue.replica, self._queue.settings.committed_only
        fetched = await replica.fetch(offset, max_bytes=1, committed_only=committed_only, max_offsets=1)
        if fetched.slice.next_offset <= offset:  # a new leader's high watermark may lag
            raise RefusedError(ErrorCode.OFFSET_NOT_AVAILABLE, f"offset {offset} can't be read yet: try again")
        return next(map(JobBatch, visible_batches(fetched)), None)
