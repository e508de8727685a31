"""Looks after this broker's led partitions that have remote storage: starts their uploads, and frees their disks.

Uploads need the store. Moving a partition's start offset needs only the quorum, so retention and trims go on while the
store is down.
"""

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final, NamedTuple

from archive.lost_index import LOST_FILE
from archive.store import StoreError
from broker.event_log import logger
from broker.remote import starts
from broker.remote.commits import Commits
from broker.remote.context import Key, RemoteContext
from broker.remote.index_files import IndexFiles
from broker.remote.led_partition import LedPartition
from broker.remote.ownership import Ownership
from broker.remote.reads import gap_reason, trim_command
from broker.remote.repairs import Repairs
from broker.remote.uploads import (
    Uploads,
    has_gap,
    held_bytes,
    is_manifest_due,
    needs_fresh_copy,
    outlives_compaction,
    storable_end,
)
from broker.replication.replica import Replica
from broker.replication.unserved_clients import UNSERVED_MS
from broker.steps import Pace, gather
from logstore.log_config import KEEP_ALL
from logstore.partition_log import PartitionLog
from runtime.background.backoff import pause_after_s, poll_until, wait_for_event
from runtime.background.tasks import Tasks
from wire.errors import RefusedError

TICK_S: Final = 1.0
PAUSE_MIN_S: Final = 365 * 24 * 3600.0
"""A longer interval between checks of retention is meant as a pause, so it also skips the check after a start."""
UPLOADS_AT_ONCE: Final = 16
RETRY_FIRST_S: Final = 0.25
RETRY_MAX_S: Final = 8.0
FAILURES_REPORTED: Final = 2
"""How many attempts in a row must fail before the failure is reported."""
TAILS_POLL_S: Final = 0.05


class _Freeable(NamedTuple):
    """The result of the check that precedes the freeing of a partition's disk."""

    offset: int
    """The offset below which records may leave the disk."""
    failure: str | None = None


class Leaders:
    def __init__(self, context: RemoteContext, ownership: Ownership, index: IndexFiles, tasks: Tasks) -> None:
        self.uploads = Uploads(context, index)
        self.commits = Commits(context)
        self.failures = 0
        self.partitions: dict[Key, LedPartition] = {}
        self._context = context
        self._ownership = ownership
        self._index = index
        self._repairs = Repairs(context, index, self.uploads)
        self._tasks = tasks
        self._slots = asyncio.Semaphore(UPLOADS_AT_ONCE)
        self._uploads_count = 0
        self._progress_s = context.now_s
        """The time at which an upload last ended, or began while no other upload ran.

        Health uses it to notice a store that hangs, because such a store makes no upload fail (H2).
        """
        self._is_due = asyncio.Event()
        interval_s = context.node.config.log_retention_check_interval_ms / 1000
        self._retention_due_s = context.now_s + (interval_s if interval_s > PAUSE_MIN_S else min(TICK_S, interval_s))
        self._moving: asyncio.Task[None] | None = None
        self._freeing: asyncio.Task[None] | None = None
        self._freeing_failure: str | None = None
        self._freeing_failures_count = 0
        self._unchecked: dict[LedPartition, None] = {}
        """The partitions whose logs wait for a check of the total retention (`retention.ms` and `retention.bytes`)."""
        self._blind_brokers: set[int] = set()
        """The brokers that have not seen the store, and so keep their partitions' disks from being freed (R1)."""

    def check_soon(self) -> None:
        self._is_due.set()

    def held_bytes(self, log: PartitionLog) -> int:
        led = self.partitions.get(log.key)
        return 0 if led is None else held_bytes(led, self._context.node.clock_check.deletion_ms())

    def check_retention_soon(self) -> None:
        self._retention_due_s = 0.0
        self._is_due.set()

    async def run(self, is_used: Callable[[], bool]) -> None:
        while True:
            await wait_for_event(self._is_due, TICK_S if is_used() or self.partitions else None)
            await self._find_partitions()
            self._ask_for_checks()
            if self._context.now_s >= self._retention_due_s:
                self._retention_due_s = (
                    self._context.now_s + self._context.node.config.log_retention_check_interval_ms / 1000
                )
                self._unchecked = dict.fromkeys(self.partitions.values())
                for led in self._unchecked:
                    led.is_retention_due = True
            pace = Pace()
            for led in list(self.partitions.values()):
                self._upload_if_due(led)
                await pace.pause_if_due()
            if self._moving is None or self._moving.done():
                self._moving = self._tasks.start(self._move_starts(), "starts of stored partitions")

    async def _find_partitions(self) -> None:
        for key, led in list(self.partitions.items()):
            if not led.is_current:
                del self.partitions[key]
                if led.upload is not None:
                    led.upload.cancel()
        pace = Pace()
        for replica in list(self._context.reconciler.replicas.values()):
            if replica.log.config.remote_storage_enable and replica.is_leader and replica.key not in self.partitions:
                self.partitions[replica.key] = LedPartition(self._context, replica, replica.leader_epoch)
            await pace.pause_if_due()

    # ---- uploads

    def _upload_if_due(self, led: LedPartition) -> None:
        if not led.is_current:
            return
        try:
            led.measure()
            if led.upload is not None or self._context.now_s < led.retry_at_s or not self._ownership.is_owner:
                return
            if led.is_check_due or is_manifest_due(led, self._context.node.clock_check.deletion_ms()):
                led.upload = self._tasks.start(self._upload(led), "upload")
            else:
                led.failure = None
                led.failures_count = 0
        except (RefusedError, OSError) as error:
            self._on_failure(led, str(error))

    async def _upload(self, led: LedPartition) -> None:
        """Upload the partition's next manifest, or repair its files if a check is due, and commit the result."""
        change = None
        checks_done = led.checks_done
        if not self._uploads_count:
            self._progress_s = self._context.now_s
        self._uploads_count += 1
        try:
            async with self._slots:
                # Ownership and leadership may have ended while this upload waited for a slot.
                if self._ownership.is_owner and led.is_current and led.is_check_due:
                    checks_done = led.checks_asked
                    change = await self._repairs.repair(led)
                elif self._ownership.is_owner and led.is_current:
                    change = await self.uploads.next_manifest(led)
            if change is not None:
                former = led.uploaded.manifest
                await self.commits.commit(change, is_urgent=led.wanted_offset > 0)
                if former is not None:
                    self._index.forget(former)
            led.checks_done = checks_done
        except (StoreError, RefusedError, OSError) as error:
            if isinstance(error, LOST_FILE):
                self._index.doubted.add(led.replica.key)
            self._on_failure(led, str(error))
            return
        finally:
            led.upload = None
            self._uploads_count -= 1
            self._progress_s = self._context.now_s
        if has_gap(led, led.uploaded) and led.uploaded.has_records:
            # The records in the gap are certainly lost only at this point, because this cluster owns the store and the
            # upload has just searched it for them. So this is the place to advise a trim.
            advice = f"abandon them with {trim_command(led.log, led.log.log_start_offset)}"
            self._on_failure(led, f"{gap_reason(led.log, led.uploaded)}; {advice}")
            return
        led.failure = None
        led.failures_count = 0
        if change is not None:
            self._upload_if_due(led)

    def _on_failure(self, led: LedPartition, reason: str) -> None:
        if not led.is_current:
            return
        self.failures += 1
        led.failure = reason
        led.failures_count += 1
        pause_s = pause_after_s(led.failures_count, RETRY_FIRST_S, RETRY_MAX_S)
        led.retry_at_s = self._context.now_s + pause_s
        if led.failures_count == FAILURES_REPORTED:
            logger().error("partition not stored", log=led.log.name, reason=reason)

    async def store_tails(self, timeout_s: float) -> list[Key]:
        """Upload all records that are stable now, in every partition with remote storage that this broker leads.

        Return the partitions for which that succeeds within the timeout, and the partitions whose copying is switched
        off. A checkpoint calls this, so that it has the newest records.
        """
        deadline_s = self._context.now_s + timeout_s
        if not self._ownership.is_owner and not await self._ownership.confirm():
            return []
        await self._context.node.wait_for_roles()
        await self._find_partitions()
        waiting: dict[LedPartition, tuple[int, int] | None] = dict.fromkeys(self.partitions.values())
        done: list[Key] = []
        pace = Pace()
        while waiting and self._context.now_s < deadline_s:
            for led in list(waiting):
                waiting[led] = target = waiting[led] or self._want_tail(led)
                if not led.is_current or (target is not None and led.failures_count > target[1]):
                    del waiting[led]
                elif target is not None and self._has_uploaded(led, target[0]):
                    del waiting[led]
                    done.append(led.replica.key)
                await pace.pause_if_due()
            if waiting:
                await asyncio.sleep(TAILS_POLL_S)
        return done

    def _want_tail(self, led: LedPartition) -> tuple[int, int] | None:
        """Request the upload of the partition's stable records, without waiting for the pause after a failure.

        Return the offset that the copy must reach, and the number of failures so far. Return None if that offset is not
        known, as while a new leader does not know its high watermark.
        """
        if not led.is_current or not led.replica.knows_high_watermark:
            return None
        led.retry_at_s = 0.0
        failures_count = led.failures_count
        with suppress(RefusedError):
            led.wanted_offset = 0 if led.log.config.remote_log_copy_disable else storable_end(led.log)
            return led.wanted_offset, failures_count
        return None

    def _has_uploaded(self, led: LedPartition, offset: int) -> bool:
        """Return whether the store has the partition's records below `offset`, and start an upload if it is due.

        A copy that is being replaced by a fresh copy does not count, however far it reaches.
        """
        log = led.log
        uploaded = led.uploaded
        if led.upload is None:
            self._upload_if_due(led)
        end_offset = max(uploaded.next_offset, 0 if uploaded.has_records else log.log_start_offset)
        if end_offset < offset or (led.upload is not None and needs_fresh_copy(led, uploaded)):
            return False
        if led.wanted_offset <= offset:
            led.wanted_offset = 0
        return True

    # ---- lost files

    def _ask_for_checks(self) -> None:
        """Schedule a check of all files for each led partition in which a file was found missing or damaged.

        A partition with a known loss is skipped, because it is checked regularly anyway.
        """
        while self._index.doubted:
            led = self.partitions.get(self._index.doubted.pop())
            if led is not None and led.loss is None and not led.is_check_due:
                led.checks_asked += 1

    async def check_files(self, keys: Iterable[Key], timeout_s: float) -> list[Key]:
        """Check and repair these partitions' files. Return the partitions that are whole before the timeout."""
        deadline_s = self._context.now_s + timeout_s
        await self._find_partitions()
        asked = {}
        for led in filter(None, map(self.partitions.get, keys)):
            led.checks_asked += 1
            asked[led] = led.checks_asked, led.failures_count
        self.check_soon()

        def is_awaited(led: LedPartition) -> bool:
            number, failures_count = asked[led]
            return led.is_current and led.checks_done < number and led.failures_count <= failures_count

        await poll_until(lambda: not any(map(is_awaited, asked)), TAILS_POLL_S, deadline_s=deadline_s)
        return [led.replica.key for led, (number, _) in asked.items() if led.checks_done >= number and not led.loss]

    # ---- starts

    async def _move_starts(self) -> None:
        """Commit the start offsets that retention asks for, and then delete records from the logs accordingly."""
        context = self._context
        pace = Pace()
        unchecked, self._unchecked = self._unchecked, {}
        is_full = bool(context.space.full_disks())
        with_same_store = set(context.image.remote.brokers_with_same_store)
        blind: set[int] = set()
        committing = []
        for led in list(self.partitions.values()):
            await pace.pause_if_due()
            if not led.is_current:
                continue
            state = context.image.partition(*led.replica.key)
            if state is None:
                continue
            blind_replicas = set(state.replicas) - with_same_store
            has_local_limit = led.log.config.is_tiered and led.log.config.local_retention != KEEP_ALL
            if led.uploaded.has_records and has_local_limit:
                blind |= blind_replicas
            with suppress(RefusedError, OSError):  # the disk reports its own failures
                now_ms = context.node.clock_check.deletion_ms()
                is_copy_right = not needs_fresh_copy(led, led.uploaded) and not outlives_compaction(led, led.uploaded)
                may_free = self._ownership.is_owner and not blind_replicas and is_copy_right
                change = starts.next_start(
                    led,
                    now_ms,
                    may_free=may_free,
                    is_retention_due=is_full or led in unchecked,
                    is_full=is_full,
                )
                if change is not None:
                    committing.append(self.commits.commit(change, is_urgent=is_full))
        self._blind_brokers = blind
        await asyncio.gather(*committing)
        await self._follow_image()

    async def _follow_image(self) -> None:
        """Delete the records below each partition's committed start, and begin to free the disks where that is due."""
        due = []
        pace = Pace()
        for led in list(self.partitions.values()):
            if led.is_current:
                with suppress(RefusedError, OSError):
                    starts.follow_image(led)
                if starts.deletable_offset(led, may_free=True) > led.log.log_start_offset:
                    due.append(led)
            await pace.pause_if_due()
        if not due:
            self._freeing_failure = None
            return
        is_freeing = self._freeing is not None and not self._freeing.done()
        if self._ownership.is_owner and not is_freeing:
            self._freeing = self._tasks.start(self._free_disks(due), "freeing of disks")

    async def _free_disks(self, due: list[LedPartition]) -> None:
        """Delete from the disks the records that the store has and that local retention does not keep.

        Afterwards the store has the only copy. So first check that their objects are still there, and that this cluster
        still owns the store (R1). This runs as a separate task, so that it can wait for a slow store while trims and
        retention go on.
        """
        slots = asyncio.Semaphore(UPLOADS_AT_ONCE)
        pace = Pace()
        checked = await gather(self._check_freeable(led, slots) for led in due)
        self._note_freeing_failures(checked)
        offsets = {led: freeable.offset for led, freeable in zip(due, checked, strict=True)}
        frees_records = any(offset > led.log.log_start_offset for led, offset in offsets.items())
        if not frees_records:
            return
        is_still_owner = await self._ownership.confirm()
        if not is_still_owner:
            return
        for led, offset in offsets.items():
            if led.is_current:
                with suppress(RefusedError, OSError):
                    starts.follow_image(led, freeable_offset=offset)
            await pace.pause_if_due()

    async def _check_freeable(self, led: LedPartition, slots: asyncio.Semaphore) -> _Freeable:
        """Check that the store has the objects of the records that are due to leave this partition's disk."""
        async with slots:
            if not led.is_current or not self._ownership.is_owner:
                return _Freeable(offset=0)
            deletable_offset = starts.deletable_offset(led, may_free=True)
            try:
                offset = await self._repairs.freeable_offset(led, deletable_offset)
            except StoreError as error:
                return _Freeable(offset=0, failure=f"the disk of {led.log.name} is not freed: {error}")
            return _Freeable(offset)

    def _note_freeing_failures(self, checked: list[_Freeable]) -> None:
        """Have `troubles` report the first failure of these checks, if enough attempts in a row have failed."""
        failure = next((freeable.failure for freeable in checked if freeable.failure is not None), None)
        if failure is None:
            self._freeing_failures_count = 0
        else:
            self._freeing_failures_count += 1
        is_reported = self._freeing_failures_count >= FAILURES_REPORTED
        self._freeing_failure = failure if is_reported else None

    # ---- for operators

    @property
    def waiting_bytes(self) -> int:
        return sum(led.waiting_bytes for led in self.partitions.values())

    def measure(self, replica: Replica) -> int:
        """Return how many bytes of the replica's log are not uploaded yet."""
        led = self.partitions.get(replica.key)
        if led is None or not led.is_current:
            led = LedPartition(self._context, replica, replica.leader_epoch)
        with suppress(RefusedError, OSError):
            led.measure()
        return led.waiting_bytes

    def troubles(self) -> list[str]:
        failing = [led for led in self.partitions.values() if led.failures_count >= FAILURES_REPORTED]
        found = []
        if failing:
            others = f" and {len(failing) - 1} more partitions are" if len(failing) > 1 else " is"
            found.append(f"{failing[0].log.name}{others} not stored: {failing[0].failure}")
        if self._uploads_count and self._context.now_s - self._progress_s >= UNSERVED_MS / 1000:
            found.append("no upload has finished for over a minute: remote storage hangs, or is too slow")
        if losses := [led.loss for led in self.partitions.values() if led.loss is not None and led.has_lost_records]:
            more = f"{len(losses)} partitions have lost records; " if len(losses) > 1 else ""
            found.append(more + losses[0].reason)
        if self._freeing_failure is not None:
            found.append(self._freeing_failure)
        brokers = self._context.image.brokers
        if down := sorted(
            broker_id for broker_id in self._blind_brokers if broker_id in brokers and brokers[broker_id].fenced
        ):
            found.append(
                f"no disk is freed for the replicas of brokers {down} until they have reached remote storage once"
            )
        return found
