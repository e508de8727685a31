"""A partition's replica on this broker, with the appends and fetches of clients, coordinators and followers.

Appends and fetches are refused unless this broker leads the partition. Only `fetch_from_follower` reads from a
follower. An append is checked, stamped, written and synced, and is answered when the high watermark passes it.
Invariants:

- S2, S12: clients read only below the high watermark.
- T1: with `committed_only`, clients read only below the last stable offset.
- S4, S7: a batch carries the leader epoch of its append. If the leadership ends before the batch is committed, the
  append still succeeds if the next leader has the batch and commits it. Otherwise the append's outcome is unknown, and
  is not reported as a failure (S15).
- S23: before the coroutines give a refusal that depends on the log's end, they confirm that this broker still leads.
  Callers of `append_now` and `fetch_now` must do that themselves.
- L6: an isolated leader serves its committed records, but refuses to say that there are no more. Callers of
  `fetch_now` must ask `refuses_reader_at` themselves.
- R4: below the start of a tiered log, a read waits for the store or fails with a retriable error.
- S31: a follower serves only records that it knows to be committed, and leaves every other case to the leader.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final, TypeVar

from msgspec import structs

from broker.errors import (
    ExpectedOffsetError,
    IsolatedLeaderError,
    MirrorStateError,
    OutcomeUnknownError,
    StoreUnavailableError,
    read_only_error,
)
from broker.replication.divergence import EpochEnd
from broker.replication.fetched import Fetched, Load
from broker.replication.leader import Acknowledged, Diverging, FollowerFetch, OutOfRange
from broker.replication.replica_context import rests_on_log_end
from broker.replication.replica_role import ReplicaRole
from broker.replication.tiered_records import TieredRead, freed_newest_ms
from broker.replication.write_admission import check_write
from broker.steps import Pace
from logstore.append_rules import CheckedBatches, check_append
from logstore.log_answers import (
    ALL_OFFSETS,
    ANY_SIZE,
    AppendResult,
    LogSlice,
    NotCachedError,
    OffsetOutOfRangeError,
    TimestampOffset,
)
from wire.errors import ErrorCode, RefusedError
from wire.identifiers import NO_EPOCH
from wire.markers import Marker
from wire.record_batch import TRANSACTIONAL_BIT, RecordBatch, check_batches, read_header, stamp
from wire.records import TIMESTAMP_MAX

__all__ = ["ACKS_ALL", "ACKS_LEADER", "ACKS_NONE", "Fetched", "Replica"]

ACKS_NONE: Final = 0
ACKS_LEADER: Final = 1
ACKS_ALL: Final = -1
STORE_WAIT_MS: Final = 8_000
"""How long a read waits for the store. The download goes on after that, so that the next read finds the records."""
STORE_POLL_S: Final = 0.5
LOAD_WAIT_S: Final = 5.0
"""How long a read waits for a thread that loads its records from the disk (L1)."""
FOLLOWER_READ_MS: Final = 70_000
"""How long after a read a follower counts as having consumers. A waiting consumer's next read comes sooner."""

Result = TypeVar("Result")


class Replica(ReplicaRole):
    """A partition's log in its current role, with the appends and fetches of a leader."""

    __slots__ = ()

    # ---- writing

    async def append(
        self,
        buffer: bytearray | memoryview,
        *,
        acks: int,
        timeout_ms: int,
        expected_offset: int | None = None,
        checked: CheckedBatches | None = None,
        in_transaction: bool = False,
        admits_any_producer: bool = False,
    ) -> AppendResult:
        """Append whole record batches. With `acks=-1`, return only when they are committed.

        `in_transaction` says that the caller has verified the transaction. Without it, transactional batches are
        refused. `checked` is the result of `check_append`, if the caller already has it. `admits_any_producer` exempts
        the cluster's own producers from the limit of producer memory.

        Raise RefusedError if nothing was written. Raise OutcomeUnknownError if the disk failed, or if the batches were
        written with `acks=-1` but not committed in time.
        """
        try:
            appended = self.append_now(
                buffer,
                acks=acks,
                expected_offset=expected_offset,
                checked=checked,
                in_transaction=in_transaction,
                admits_any_producer=admits_any_producer,
            )
        except RefusedError as refused:
            if not rests_on_log_end(refused):
                raise
            final = [refused]  # a variable that kept it would be a cycle with its traceback, and hold the records
        else:
            if acks == ACKS_ALL and self.log.high_watermark <= appended.last_offset:
                await self._wait_until_committed(appended, timeout_ms)
            return appended
        # The confirmation (S23) is awaited outside the `except` block, because compiled code shares the exception that
        # is being handled with all other tasks.
        await self.confirm()
        raise final.pop()

    def append_now(
        self,
        buffer: bytearray | memoryview,
        *,
        acks: int,
        expected_offset: int | None = None,
        checked: CheckedBatches | None = None,
        in_transaction: bool = False,
        admits_any_producer: bool = False,
    ) -> AppendResult:
        """Append as `append` does, but without waiting for the commit.

        With `acks=-1` the caller must wait until the purgatory's `safe_key` passes the last offset. Raise RefusedError
        if nothing was written, and OutcomeUnknownError if the disk fails during the write.
        """
        log = self.log
        needs_all = acks == ACKS_ALL
        try:
            leader = self._require_leader()
            if log.config.mirror_source:
                raise read_only_error(log.topic_name)
            if leader.electable_replicas or needs_all or self._holders:  # else there is nothing to refuse
                check_write(leader, self._context, log, needs_all=needs_all, is_handing_over=bool(self._holders))
        except RefusedError as refused:
            self._note_refused(buffer, refused)
            raise
        now_ms = self._context.clock.wall_ms()
        checked = checked or check_append(buffer, log.config, now_ms=now_ms)
        batches, fault = checked.batches, checked.fault
        if batches[0].attributes & TRANSACTIONAL_BIT and not in_transaction:
            raise RefusedError(
                ErrorCode.INVALID_RECORD,
                "a transactional batch needs a transactional id: send it with one, or without the transactional bit",
            )
        if expected_offset is not None and expected_offset != log.log_end_offset:
            fault = fault or ExpectedOffsetError(expected_offset=expected_offset, log_end_offset=log.log_end_offset)
        try:
            # A retry of a batch that is already in the log gets its first offsets, even if it has a fault by now.
            if fault is not None and not log.duplicate_of(batches):
                raise fault
            appended = log.append(
                buffer,
                batches,
                leader_epoch=leader.leader_epoch,
                now_ms=now_ms,
                admits_any_producer=admits_any_producer,
            )
        except RefusedError as refused:
            if refused.code in (ErrorCode.KAFKA_STORAGE_ERROR, ErrorCode.NOT_ENOUGH_REPLICAS):  # producers retry these
                self._note_refused(buffer, refused)
            raise self._context.as_client_error(refused, self.name) from None
        except OSError as error:
            raise self._disk_failure(error) from error
        return self._announce(appended)

    def _note_refused(self, buffer: bytearray | memoryview, refused: RefusedError) -> None:
        """Note a refused write for health (H2) and for the state of the log's producers.

        The log remembers the batch, so that its producer's next batches in flight can't overtake the retry (S1).
        """
        if self.is_leader and not isinstance(refused, MirrorStateError):
            self._context.unserved.on_refusal(self.name, refused.message, now_ms=self._now_ms())
        with suppress(RefusedError):
            batch = read_header(buffer)
            if batch is not None and batch.producer_id >= 0 and not self.log.is_closed:
                self.log.known_producers().note_refused(batch)

    def append_offsets(self, buffer: bytearray | memoryview) -> AppendResult:
        """Append a group coordinator's transactional batches, which have no sequences.

        It is `append_now` with acks=all.
        """
        batches = check_batches(buffer, max_batch_bytes=self.log.config.max_message_bytes, has_sequences=False)
        assert all(batch.is_transactional and batch.base_sequence < 0 for batch in batches)
        return self.append_now(buffer, acks=ACKS_ALL, checked=CheckedBatches(batches, None), in_transaction=True)

    def append_marker(self, marker: Marker, *, bumps_epoch: bool = False) -> AppendResult:
        """Append a transaction's marker, as `append_now` does with acks=all.

        `bumps_epoch` says that the marker has a higher producer epoch than its transaction, so it must not end a
        transaction of its own epoch. Raise as `append_now`, and also INVALID_PRODUCER_EPOCH or
        TRANSACTION_COORDINATOR_FENCED.
        """
        leader = self._require_leader()
        check_write(leader, self._context, self.log, needs_all=True, is_handing_over=bool(self._holders))
        try:
            appended = self.log.append_marker(
                marker, leader_epoch=leader.leader_epoch, now_ms=self._context.clock.wall_ms(), bumps_epoch=bumps_epoch
            )
        except OSError as error:
            raise self._disk_failure(error) from error
        return self._announce(appended)

    async def append_copied(
        self, buffer: bytearray, batches: list[RecordBatch], *, expected_offset: int, timeout_ms: int
    ) -> int:
        """Append checked batches at the offsets that they already have, and return the log's end once it is committed.

        A mirror or a restore writes this way, and `batches` may be empty. Raise as `append`, and MirrorStateError
        unless the topic has `mirror.source`.
        """
        log, leader = self.log, self._require_leader()
        if not log.config.mirror_source:
            raise MirrorStateError(f"topic {self.topic!r} has no mirror.source, so its leader assigns the offsets")
        check_write(leader, self._context, log, needs_all=True, is_handing_over=bool(self._holders))
        if expected_offset != log.log_end_offset:
            unexpected = ExpectedOffsetError(expected_offset=expected_offset, log_end_offset=log.log_end_offset)
            await self.confirm()
            raise self._context.as_client_error(unexpected, self.name)
        for batch in batches:
            stamp(buffer, batch.position, base_offset=batch.base_offset, leader_epoch=leader.leader_epoch)
        try:
            appended = log.append_replicated(buffer, now_ms=self._context.clock.wall_ms())
        except RefusedError as refused:
            raise self._context.as_client_error(refused, self.name) from None
        except OSError as error:
            raise self._disk_failure(error) from error
        end_offset = log.log_end_offset
        if appended is not None:
            records_count = sum(batch.record_count for batch in batches)  # metrics must not count holes
            self._announce(structs.replace(appended, base_offset=end_offset - records_count))
        if log.high_watermark < end_offset:
            awaited = appended or AppendResult(log.high_watermark, end_offset - 1, 0, -1)
            await self._wait_until_committed(awaited, timeout_ms)
        elif appended is None:  # no commit proves that the partition ends here
            await self.confirm()
        return end_offset

    def _disk_failure(self, error: OSError) -> OutcomeUnknownError:
        self.counts.failed_produces += 1
        return OutcomeUnknownError(
            ErrorCode.KAFKA_STORAGE_ERROR,
            f"{self.name}: the disk failed while writing ({error}); it may or may not be kept",
        )

    def _announce(self, appended: AppendResult) -> AppendResult:
        """Count an append, and wake the followers."""
        log = self.log
        self.counts.on_append(appended)
        self.bytes_in += appended.size_bytes
        self._context.purgatory.advance(self.log_end_key, log.log_end_offset)
        if log.durable_end_offset == log.log_end_offset:  # else its sync reports it
            self._on_synced()
        return appended

    async def _wait_until_committed(self, appended: AppendResult, timeout_ms: int) -> None:
        threshold = appended.last_offset + 1
        try:
            reached = await self._context.purgatory.wait_for(self.safe_key, threshold, timeout_ms=timeout_ms)
        except OutcomeUnknownError as lost:
            # All waiters of the key get the same exception object, so each raises a copy.
            raise OutcomeUnknownError(lost.code, lost.message) from None
        if not reached:
            raise self.commit_timeout_error(appended, timeout_ms=timeout_ms)

    def commit_timeout_error(self, appended: AppendResult, *, timeout_ms: int) -> OutcomeUnknownError:
        """Return the error for a write with acks=all that has timed out. Its records may or may not be kept (S15)."""
        self.note_uncommitted(appended.last_offset, waited_ms=timeout_ms)
        enough = self.has_enough_in_sync
        return OutcomeUnknownError(
            ErrorCode.REQUEST_TIMED_OUT if enough else ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
            f"{self.name}: offsets {appended.base_offset} to {appended.last_offset} were written but not yet safe "
            f"after timeout={timeout_ms} ms{'' if enough else ' (too few replicas are in sync)'}: they may or may not "
            "be kept",
        )

    def note_uncommitted(self, offset: int, *, waited_ms: float) -> None:
        """Note that a writer timed out waiting for the commit of `offset`, so that health can report it (H2)."""
        leader_epoch = self.leader_epoch

        def is_ongoing() -> bool:
            return self.is_leader and self.leader_epoch == leader_epoch and self.high_watermark <= offset

        reason = f"writes to {self.name} are not committed: look at the disks and links of its in-sync replicas"
        self._context.unserved.on_stall(self.name, reason, is_ongoing, since_ms=self._now_ms() - waited_ms)

    # ---- reading

    async def fetch(
        self,
        offset: int,
        *,
        max_bytes: int,
        min_bytes: int = 1,
        timeout_ms: int = 0,
        committed_only: bool = False,
        max_offsets: int = ALL_OFFSETS,
        batch_bytes_max: int = ANY_SIZE,
    ) -> Fetched:
        """Return whole batches, starting with the batch that holds `offset`. Return at least one if there is any.

        Wait up to `timeout_ms` for `min_bytes`, unless a maximum or the end of a segment limits the answer. Records
        that are only in the store are waited for even without a timeout, because an empty answer would look like the
        end of the partition. The same holds for records that a thread must load from the disk first. Of a batch
        above both `max_bytes` and `batch_bytes_max`, return only the size (`LogSlice.withheld_bytes`).

        Raise RefusedError: OFFSET_OUT_OF_RANGE (`OffsetOutOfRangeError`, with both bounds), NOT_LEADER_OR_FOLLOWER
        (also as `IsolatedLeaderError`), KAFKA_STORAGE_ERROR, or `StoreUnavailableError`.
        """
        if offset > self.log.log_end_offset and self.is_leader:
            await self.confirm()
        began_ms = self._context.clock.monotonic_ms()
        while True:
            fetched = self.fetch_now(
                offset, max_bytes=max_bytes, committed_only=committed_only, max_offsets=max_offsets, cached_only=True,
                batch_bytes_max=batch_bytes_max,
            )  # fmt: skip
            if fetched.loading is not None:
                await self._wait_for_load(fetched.loading)
            elif fetched.slice.next_offset <= offset < self.log.log_start_offset and not fetched.slice.withheld_bytes:
                await self._wait_for_download(began_ms + STORE_WAIT_MS)
            else:
                break
        deadline_ms = began_ms + timeout_ms
        while len(fetched.slice.data) < min(min_bytes, max_bytes):
            # The log has more readable records than the answer could take, so waiting would add nothing.
            if fetched.slice.next_offset < (fetched.last_stable_offset if committed_only else fetched.high_watermark):
                break
            if self.refuses_reader_at(fetched.slice.next_offset, committed_only=committed_only):
                if fetched.slice.next_offset <= offset:
                    raise self.isolated_error()
                break
            left_ms = deadline_ms - self._context.clock.monotonic_ms()
            threshold = max(self.high_watermark, offset) + 1
            if not await self._wait_for_more(threshold, left_ms):
                break
            fetched = await self.fetch(
                offset, max_bytes=max_bytes, min_bytes=0, committed_only=committed_only, max_offsets=max_offsets,
                batch_bytes_max=batch_bytes_max,
            )  # fmt: skip
        return fetched

    def refuses_reader_at(self, offset: int, *, committed_only: bool) -> bool:
        """Whether a reader at this offset has all records of this leader, which is isolated (L6)."""
        return self.is_isolated and offset >= self.log.readable_end_offset(committed_only=committed_only)

    def isolated_error(self) -> IsolatedLeaderError:
        return IsolatedLeaderError(self._context.broker_id, self.name)

    def end_waits(self) -> None:
        """End the waits of writers and readers, because this leader is isolated and its log will not grow (L6)."""
        self.fail_writers()
        self._context.purgatory.fail(self.high_watermark_key, self._context.lost_leadership_error(self.name))

    async def _wait_for_download(self, deadline_ms: float) -> None:
        if self._context.clock.monotonic_ms() >= deadline_ms:
            raise StoreUnavailableError.of_slow_store(self.name)
        purgatory, changed = self._context.purgatory, asyncio.Event()
        watcher = changed.set
        timer = asyncio.get_running_loop().call_later(STORE_POLL_S, watcher)
        purgatory.watch(self.high_watermark_key, watcher)
        try:
            await changed.wait()
        finally:
            timer.cancel()
            purgatory.unwatch(self.high_watermark_key, watcher)

    def load_pages(self, missing: NotCachedError) -> asyncio.Future[None] | None:
        """Have a thread load bytes of this log for which a read would have to wait (see `PageLoader.load`)."""
        return self._context.load_pages(self.log.disk.storage, missing)

    async def read_when_cached(self, read: Callable[..., Result], *, fail_fast: bool = True) -> Result:
        """Return the result of a read of this log, while a thread and not the loop waits for the disk.

        `read` takes the keyword `cached_only`, and is called again after each load. The replica's role may have changed
        by then. With `fail_fast`, raise KAFKA_STORAGE_ERROR if a load takes too long for a client.
        """
        while True:
            try:
                return read(cached_only=True)
            except NotCachedError as missing:
                loading = self.load_pages(missing)
            if loading is None:
                return read(cached_only=False)
            if fail_fast:
                await self._wait_for_load(loading)
            else:
                await asyncio.wait([loading])
            self._check_open()

    async def _wait_for_load(self, loading: Load) -> None:
        assert isinstance(loading, asyncio.Future)
        await asyncio.wait([loading], timeout=LOAD_WAIT_S)
        if not loading.done():
            raise RefusedError(
                ErrorCode.KAFKA_STORAGE_ERROR,
                f"the disk of {self.name} has not completed a read for {LOAD_WAIT_S:g} s: "
                "try again, and check the disk",
            )

    async def _wait_for_more(self, threshold: int, timeout_ms: float) -> bool:
        try:
            return await self._context.purgatory.wait_for(self.high_watermark_key, threshold, timeout_ms=timeout_ms)
        except OutcomeUnknownError:
            self._require_leader()
            return True

    def fetch_now(
        self,
        offset: int,
        *,
        max_bytes: int,
        at_least_one: bool = True,
        batch_bytes_max: int = ANY_SIZE,
        current_leader_epoch: int = NO_EPOCH,
        last_fetched_epoch: int = NO_EPOCH,
        committed_only: bool = False,
        max_offsets: int = ALL_OFFSETS,
        cached_only: bool = False,
    ) -> Fetched:
        """Return the records from `offset` up to the high watermark, without waiting. An epoch of -1 is not checked.

        With `committed_only`, read up to the last stable offset and list the aborted transactions (see
        `visible_batches`). The answer ends with the batch that reaches `max_offsets` beyond `offset`. Records that are
        only in the store and not downloaded yet come with a later call, after `high_watermark_key` has changed.
        With `cached_only`, records that are not in the page cache also come with a later call (`Fetched.loading`).

        Raise RefusedError as `fetch` does, and also FENCED_LEADER_EPOCH or UNKNOWN_LEADER_EPOCH.
        """
        leader = self._require_leader(current_leader_epoch)
        log = self.log
        if last_fetched_epoch != NO_EPOCH:
            end = leader.end_of_epoch(log, last_fetched_epoch)
            if end.epoch < last_fetched_epoch or end.end_offset < offset:
                return self.offsets_only(offset, end)
        earliest = self.earliest_offset
        if not earliest <= offset <= log.log_end_offset:
            refused = OffsetOutOfRangeError(offset, earliest=earliest, latest=log.high_watermark)
            raise refused if offset < earliest else self._context.as_client_error(refused, self.name)
        upper_offset = log.readable_end_offset(committed_only=committed_only)
        if offset < log.log_start_offset:
            found, aborted = self.store.read(
                TieredRead(
                    log, leader.leader_epoch, offset, max_bytes, upper_offset, at_least_one, max_offsets,
                    self.announce_change, batch_bytes_max,
                )
            )  # fmt: skip
            if found.data or found.next_offset < log.log_start_offset:
                self.counts.fetches += 1
                listed = aborted if committed_only else ()
                return Fetched(
                    found, log.high_watermark, earliest, log.log_end_offset, None, log.last_stable_offset, listed
                )
            offset = found.next_offset
        fetched = self._read(
            offset,
            max_bytes,
            upper_offset=upper_offset,
            at_least_one=at_least_one,
            lists_aborted=committed_only,
            is_consumer=True,
            max_offsets=max_offsets,
            batch_bytes_max=batch_bytes_max,
            cached_only=cached_only,
        )
        fetched.log_start_offset = earliest
        return fetched

    def fetch_from_follower(
        self, offset: int, *, max_bytes: int, at_least_one: bool, committed_only: bool, batch_bytes_max: int = ANY_SIZE
    ) -> Fetched | None:
        """Return this follower's committed records from `offset` on, or None if the consumer must ask the leader (S31).

        Records that are not in the page cache come with a later call (`Fetched.loading`). Raise RefusedError if the log
        is damaged or its disk fails.
        """
        log, earliest = self.log, self.earliest_offset
        # A trim of a tiered topic moves only `earliest`, and the records below the log's start are in the store.
        if not (self.is_readable_follower and max(earliest, log.log_start_offset) <= offset <= log.log_end_offset):
            return None
        self.read_until_ms = self._now_ms() + FOLLOWER_READ_MS
        fetched = self._read(
            offset,
            max_bytes,
            upper_offset=log.readable_end_offset(committed_only=committed_only),
            at_least_one=at_least_one,
            lists_aborted=committed_only,
            is_consumer=True,
            cached_only=True,
            batch_bytes_max=batch_bytes_max,
        )
        fetched.log_start_offset = earliest
        return fetched

    def fetch_as_follower(
        self,
        *,
        broker_id: int,
        broker_epoch: int,
        current_leader_epoch: int,
        fetch_offset: int,
        last_fetched_epoch: int,
        max_bytes: int,
        log_start_offset: int = -1,
        at_least_one: bool = True,
        takes_records: bool = True,
        is_read_again: bool = False,
    ) -> Fetched:
        """Note that a follower has synced all records below `fetch_offset` (S2), and return the next records.

        The caller has checked that the request comes from that broker in its registered epoch (S9). This method never
        waits. For more records, wait until `log_end_key` reaches `fetch_offset + 1`, and call again with
        `is_read_again`. Records that are not in the page cache come with a later call too (`Fetched.loading`).

        Raise RefusedError: NOT_LEADER_OR_FOLLOWER (also for a broker without a replica), FENCED_LEADER_EPOCH,
        UNKNOWN_LEADER_EPOCH, STALE_BROKER_EPOCH, OFFSET_OUT_OF_RANGE (`OffsetOutOfRangeError`), KAFKA_STORAGE_ERROR or
        CORRUPT_MESSAGE.
        """
        leader = self._require_leader(current_leader_epoch)
        log = self.log
        fetch = FollowerFetch(
            broker_id=broker_id,
            broker_epoch=broker_epoch,
            leader_epoch=current_leader_epoch,
            fetch_offset=fetch_offset,
            last_fetched_epoch=last_fetched_epoch,
            log_start_offset=log_start_offset,
            takes_records=takes_records,
            is_read_again=is_read_again,
        )
        verdict = leader.on_fetch(fetch, log, now_ms=self._now_ms())
        if not takes_records and not isinstance(verdict, Acknowledged) and broker_id in leader.in_sync_replicas:
            self._context.on_in_sync_change_wanted(self)  # its full disk keeps it from truncating (S19)
        if isinstance(verdict, Diverging):
            return self.offsets_only(fetch_offset, verdict.end)
        if isinstance(verdict, OutOfRange):
            raise OffsetOutOfRangeError(fetch_offset, earliest=verdict.log_start_offset, latest=verdict.log_end_offset)
        if verdict.high_watermark_moved:
            self._show_high_watermark(leader)
        if verdict.wants_change:
            self._context.on_in_sync_change_wanted(self)
        if not takes_records:
            return self.offsets_only(fetch_offset)
        return self._read(
            fetch_offset,
            max_bytes,
            upper_offset=log.log_end_offset,
            at_least_one=at_least_one,
            cached_only=True,
            check_crc=fetch_offset < log.log_end_offset
            and self._suspicion.should_check(broker_id, fetch_offset, epoch_start_offset=leader.epoch_start_offset),
        )

    def is_up_to_end(self, broker_id: int, leader_epoch: int, fetch_offset: int) -> bool:
        """Whether this follower is in sync, and another fetch from this offset would change nothing and get nothing."""
        leader = self._leader
        return (
            leader is not None
            and leader.leader_epoch == leader_epoch
            and fetch_offset == self.log.log_end_offset
            and leader.has_counted(broker_id, fetch_offset)
        )

    def on_fetch_repeated(self, broker_id: int) -> None:
        """Note that a follower has fetched again, and so still follows this leader (S7).

        Call it only if `is_up_to_end` is true for that fetch.
        """
        self._require_leader().on_fetch_repeated(broker_id, now_ms=self._now_ms())

    def end_offset_for_epoch(self, leader_epoch: int, *, current_leader_epoch: int = NO_EPOCH) -> EpochEnd:
        """Return where `leader_epoch` ends in this log, or (-1, -1) if unknown (OffsetsForLeaderEpoch, KIP-101).

        Raise RefusedError: NOT_LEADER_OR_FOLLOWER, FENCED_LEADER_EPOCH or UNKNOWN_LEADER_EPOCH.
        """
        return self._require_leader(current_leader_epoch).end_of_epoch(self.log, leader_epoch)

    def offset_for_timestamp(
        self, timestamp_ms: int, *, committed_only: bool = False, cached_only: bool = False
    ) -> TimestampOffset | None:
        """Return the first readable record of the local log at or after `timestamp_ms`, or None if there is none.

        With `cached_only`, raise NotCachedError instead of waiting for the disk. `find_timestamp` searches the store
        too, and lets a thread wait for the disk.
        """
        self._require_leader()
        upper_offset = self.log.readable_end_offset(committed_only=committed_only)
        return self.log.offset_for_timestamp(timestamp_ms, upper_offset=upper_offset, cached_only=cached_only)

    def may_be_in_store(self, timestamp_ms: int) -> bool:
        """Whether the store may have a record at or after `timestamp_ms` that is no longer in the local log."""
        if self.awaits_store or not self.log.config.is_tiered:
            return self.awaits_store
        newest_ms = freed_newest_ms(self.log, self.store.uploaded(self.log))
        return newest_ms is None or newest_ms >= max(timestamp_ms, 0)

    async def find_timestamp(self, timestamp_ms: int, *, committed_only: bool = False) -> TimestampOffset | None:
        """Return the partition's first readable record at or after `timestamp_ms`, in the store or the log, or None.

        This is the search of ListOffsets. Raise as `fetch` does.
        """
        search_log = partial(self.offset_for_timestamp, timestamp_ms, committed_only=committed_only)
        while True:
            start_offset = self.log.log_start_offset
            if start_offset and self.may_be_in_store(timestamp_ms):
                self._require_leader()
                if (found := await self.store.find_timestamp(self.log, timestamp_ms)) is not None:
                    return found
            await self._load_timestamps(timestamp_ms)
            found = await self.read_when_cached(search_log)
            # Both searches may have missed the records that have moved from the log to the store meanwhile.
            if start_offset == self.log.log_start_offset:
                return found

    async def newest_timestamp_ms(self) -> int:
        """Return the greatest timestamp in the local log, or -1 if it has none. A thread waits for the disk."""
        await self._load_timestamps(TIMESTAMP_MAX)
        return await self.read_when_cached(self.log.newest_timestamp_ms)

    async def _load_timestamps(self, timestamp_ms: int) -> None:
        """Load the segments that a search by time must pass, one by one, so that no miss restarts the whole search."""
        self._require_leader()
        pace = Pace()
        offset: int | None = 0
        while offset is not None:
            offset = await self.read_when_cached(partial(self.log.load_next_timestamp, offset, timestamp_ms))
            await pace.pause_if_due()
            self._check_open()

    def _check_open(self) -> None:
        if self.log.is_closed:
            raise RefusedError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"{self.name} was closed during a read: try again")

    def _read(
        self,
        offset: int,
        max_bytes: int,
        *,
        upper_offset: int,
        at_least_one: bool,
        cached_only: bool = False,
        check_crc: bool = True,
        lists_aborted: bool = False,
        is_consumer: bool = False,
        batch_bytes_max: int = ANY_SIZE,
        max_offsets: int = ALL_OFFSETS,
    ) -> Fetched:
        log = self.log
        self.counts.fetches += 1
        if offset >= upper_offset:
            return self.offsets_only(offset)
        try:
            # The second round waits for the disk on the loop. It is needed only if a thread can't load the bytes.
            while True:
                try:
                    found = log.read(
                        offset,
                        max_bytes=max_bytes,
                        upper_offset=upper_offset,
                        at_least_one=at_least_one,
                        batch_bytes_max=batch_bytes_max,
                        check_crc=check_crc,
                        skips_empty=is_consumer,
                        max_offsets=max_offsets,
                        is_shared=is_consumer,
                        cached_only=cached_only,
                    )
                    break
                except NotCachedError as missing:
                    if (loading := self.load_pages(missing)) is not None:
                        return replace(self.offsets_only(offset), loading=loading)
                    cached_only = False
            aborted = log.aborted_transactions(offset, found.next_offset) if lists_aborted else ()
        except RefusedError as refused:
            self.counts.failed_fetches += 1
            in_sync_replicas = () if self._leader is None else self._leader.in_sync_replicas
            raise self._context.as_client_damage_error(refused, self.name, in_sync_replicas) from None
        leader = self._leader
        # A damaged log counts the transactions that were open at a gap as aborted. Another replica knows better (T1).
        if aborted and log.damaged_from is not None and (leader is None or len(leader.in_sync_replicas) > 1):
            raise self._context.handover_error(self.name)
        return Fetched(
            found, log.high_watermark, log.log_start_offset, log.log_end_offset, None, log.last_stable_offset, aborted
        )

    def offsets_only(self, offset: int, diverging: EpochEnd | None = None) -> Fetched:
        """Return the result of a fetch from `offset` that gets no records."""
        log = self.log
        nothing = LogSlice(b"", offset, offset)
        return Fetched(
            nothing, log.high_watermark, log.log_start_offset, log.log_end_offset, diverging, log.last_stable_offset
        )
