"""Carries out the writes of a `PartitionMirror`, and replaces that object whenever the local log's end is in doubt.

Each write names the offset at which it expects the log to end. So nothing is written twice, even if a request is
repeated, the command is killed and run again, or a second mirror runs at the same time (M1).

A mirrored topic has no retention of its own, so only a feed's trims free its space. They therefore continue while the
writes fail, as they do when the followers' disks are full (L12).
"""

import asyncio
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass, field
from typing import Final, Protocol
from uuid import UUID

from broker.errors import ExpectedOffsetError
from cli.backups.malformed_batches import append_well_formed
from cli.backups.partition_routes import PartitionReader, PartitionWriter
from cli.mirroring.partition_mirror import Append, EndAt, Fingerprint, PartitionMirror, StartAt, StoppedError, Write
from cli.mirroring.source import Leader, LedPartition
from cli.mirroring.troubles import Troubles
from cli.terminal.failure import ExitCode, Failure
from runtime.background.backoff import Backoff, wait_for_event
from wire.record_batch import iterate_batches

PAUSE_FIRST_S: Final = 0.1
PAUSE_MAX_S: Final = 2.0
BLOCKED_TRIM_S: Final = 5.0
"""How often a feed whose writes keep failing follows the source's start."""
SOURCE_WAIT_S: Final = 5.0
"""How long such a feed waits for a response of the source, before it tries its writes again."""
HERE: Final = "here"
"""The `side` under which `Troubles` keeps a partition's failures in this cluster."""


class Routes(PartitionReader, PartitionWriter, Protocol):
    """The requests that read and write one partition of this cluster. They raise Failure."""

    async def committed_end(self) -> int:
        """Return the partition's high watermark."""
        ...

    async def trim_mirror(self, start_offset: int) -> None:
        """Delete the records below `start_offset`, unless the topic was promoted."""
        ...


class Destination(Protocol):
    """The partition of this cluster to which a feed writes."""

    @property
    def leader_id(self) -> int | None: ...

    def borrow_routes(self) -> AbstractAsyncContextManager[Routes]:
        """Wait until a client is free, and provide the partition's requests for the length of the block."""
        ...


@dataclass(slots=True)
class Totals:
    """The counters and events that all feeds of a run share."""

    size_bytes: int = 0
    records_count: int = 0
    changed: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when a feed has found the end of its log, or has finished a write."""
    topics_are_stale: asyncio.Event = field(default_factory=asyncio.Event)
    """Set to make the run compare the topics again, as when a topic seems to have been promoted or deleted."""


def new_backoff() -> Backoff:
    """Return a new backoff, for the pauses between attempts at the source or at this cluster."""
    return Backoff(PAUSE_FIRST_S, PAUSE_MAX_S)


class PartitionFeed:
    """Writes what the mirror has fetched of one partition into this cluster."""

    def __init__(
        self,
        topic: str,
        topic_id: UUID,
        partition: int,
        destination: Destination,
        *,
        troubles: Troubles,
        totals: Totals,
    ) -> None:
        """`topic_id` is the id that the topic has at the source."""
        self.topic = topic
        self.topic_id = topic_id
        self.partition = partition
        self.name = f"{topic}-{partition}"
        self.destination = destination
        self.mirror: PartitionMirror | None = None
        """The state of the copy, or None while the end of the local log is not known."""
        self.leader = Leader()
        """The partition's leader at the source."""
        self.goal: int | None = None
        """The offset at which copying stops. Only `--once` and a promotion set a goal."""
        self.evens_end = False
        """Whether the local log must end exactly at `goal`, even if the last offsets have no records to copy."""
        self.is_stopped = False
        self.is_blocked = False
        """Whether the writes fail, and `mirror` only serves to follow the source's start. Its batches are dropped."""
        self.fetch_due_s = 0.0
        self.fetch_backoff = new_backoff()
        self.fetch_wait_ms = 0
        """How long a fetch must wait for this partition's records, if the source needs time to read them."""
        self.served_round = 0
        """The number of the last fetch that brought this partition's records, or found that it had no new records.

        The partitions with the lowest numbers come first in a fetch, so that busy partitions can't starve the others.
        """
        self._troubles = troubles
        self._totals = totals
        self._is_writing = False
        self._blocked_trim_due_s: float | None = None
        """When to follow the source's start next, or None unless the last write has failed."""
        self._has_news = asyncio.Event()

    @property
    def led(self) -> LedPartition:
        return LedPartition(self.topic, self.partition, self.leader.epoch)

    @property
    def has_read_all(self) -> bool:
        """Whether the partition has a goal and has been fetched up to it. Writes may still be queued."""
        mirror = self.mirror
        goal = self.goal
        return mirror is not None and mirror.stable_offset is not None and goal is not None and mirror.position >= goal

    @property
    def is_idle(self) -> bool:
        """Whether all that was fetched is written."""
        return not self.is_blocked and not self._is_writing and not self._has_news.is_set()

    def wake(self) -> None:
        """Start the requests that `mirror` needs. Call it after `mirror` has taken an answer of the source."""
        if self.mirror is not None and (self.mirror.needs_tail or self.is_blocked):
            self._has_news.set()
        elif self.mirror is not None and self.mirror.stable_offset is not None and not self._is_writing:
            if self._next_write(self.mirror) is None:
                self._troubles.clear(self.name, side=HERE)
            else:
                self._has_news.set()

    def stop(self, error: StoppedError) -> None:
        """Stop fetching this partition, and report the error as its trouble. Queued batches are still written."""
        self.is_stopped = True
        self._troubles.note(self.name, Failure(str(error)))

    async def run(self, end_offset: int) -> None:
        """Write what is fetched until the task is cancelled. After a failure, begin again at the end of the log.

        `end_offset` is a guess at that end, which the leader corrects. After `stop`, a failure ends this method.
        """
        backoff = new_backoff()
        while not self.is_stopped:
            pause_s = 0.0
            try:
                mirror = self.mirror = await self._resume(end_offset)
                self._totals.changed.set()
                await self._write_all(mirror, backoff)
            except ExpectedOffsetError as refused:
                end_offset = refused.log_end_offset
            except Failure as failure:
                end_offset = end_offset if self.mirror is None else self.mirror.end_offset
                if failure.exit_code in {ExitCode.NOT_FOUND, ExitCode.CONFLICT}:
                    # The topic seems to be deleted or promoted. That needs no operator, because the next comparison of
                    # the topics ends this feed.
                    failure.exit_code = ExitCode.UNAVAILABLE
                    self._totals.topics_are_stale.set()
                self._troubles.note(self.name, failure, side=HERE)
                pause_s = backoff.take_s()
            self.mirror = None
            self._is_writing = False
            self._has_news.clear()
            await asyncio.sleep(pause_s)
            if pause_s and not self.is_stopped:
                await self._trim_if_blocked()

    async def _trim_if_blocked(self) -> None:
        """Follow the source's start if the writes have failed for a while. A failover is over before that."""
        now_s = asyncio.get_running_loop().time
        if self._blocked_trim_due_s is None:
            self._blocked_trim_due_s = now_s() + BLOCKED_TRIM_S
        if now_s() < self._blocked_trim_due_s:
            return
        self.is_blocked = True
        try:
            with suppress(Failure, ExpectedOffsetError):  # the failed write is the trouble to report
                await self._trim_without_writing()
        finally:
            self.mirror = None
            self.is_blocked = False
            self._has_news.clear()
            self._blocked_trim_due_s = now_s() + BLOCKED_TRIM_S

    async def _trim_without_writing(self) -> None:
        """Compare the committed part of the log with the source, and delete from it what the source has deleted."""
        async with self.destination.borrow_routes() as routes:
            mirror = self.mirror = await _mirror_at(routes, await routes.committed_end())
        while mirror.stable_offset is None:
            if not await wait_for_event(self._has_news, SOURCE_WAIT_S):
                return
            if mirror.needs_tail:
                mirror.on_tail(await self._read_tail(mirror))
        if isinstance(write := mirror.next_write(), StartAt):
            async with self.destination.borrow_routes() as routes:
                await routes.trim_mirror(write.start_offset)

    async def _resume(self, end_offset: int) -> PartitionMirror:
        """Return a new `PartitionMirror`. Raises ExpectedOffsetError unless the local log ends at `end_offset`."""
        async with self.destination.borrow_routes() as routes:
            # This writes nothing. It checks the log's end, and waits until the log is committed up to there.
            await routes.end_at(end_offset, end_offset)
            return await _mirror_at(routes, end_offset)

    async def _read_tail(self, mirror: PartitionMirror) -> list[Fingerprint]:
        offset = mirror.tail_offset
        tail = []
        async with self.destination.borrow_routes() as routes:
            while offset < mirror.end_offset:
                found = await routes.read_object(offset, None)
                if found is None or found.archived.head.end_offset <= offset:
                    raise Failure("its leader here is changing", ExitCode.UNAVAILABLE)
                tail += [
                    Fingerprint.of(batch) for batch in iterate_batches(found.archived.batches) if batch.record_count
                ]
                offset = found.archived.head.end_offset
        return tail

    async def _write_all(self, mirror: PartitionMirror, backoff: Backoff) -> None:
        while True:
            await self._has_news.wait()
            self._is_writing = True
            self._has_news.clear()
            if mirror.needs_tail:
                mirror.on_tail(await self._read_tail(mirror))
            while await self._write_next(mirror):
                self._troubles.clear(self.name, side=HERE)
                backoff.reset()
                self._blocked_trim_due_s = None
            self._is_writing = False

    async def _write_next(self, mirror: PartitionMirror) -> bool:
        """Carry out the mirror's next write. Returns False if there is nothing to write."""
        if not mirror.queued_bytes and self._next_write(mirror) is None:
            return False
        async with self.destination.borrow_routes() as routes:
            # The write is chosen only after the wait for a client, so that it includes what was fetched meanwhile.
            write = self._next_write(mirror)
            match write:
                case None:
                    return False
                case Append():
                    _, left_out_count = await append_well_formed(routes, mirror.end_offset, write.batches, self._warn)
                    self._totals.size_bytes += len(write.batches)
                    self._totals.records_count += write.records_count - left_out_count
                case EndAt():
                    await routes.end_at(mirror.end_offset, write.end_offset)
                case StartAt():
                    await routes.trim_mirror(write.start_offset)
        mirror.on_written(write)
        self._totals.changed.set()
        return True

    def _warn(self, text: str) -> None:
        self._troubles.warn_once(f"{self.name}: {text}")

    def _next_write(self, mirror: PartitionMirror) -> Write | None:
        return mirror.next_write(evens_end_at=self.goal if self.evens_end else None)


async def _mirror_at(routes: Routes, end_offset: int) -> PartitionMirror:
    """Return a `PartitionMirror` that begins at `end_offset`, up to which the local log is committed."""
    if not end_offset:
        return PartitionMirror(start_offset=0, end_offset=0, last=None)
    found = await routes.read_object(end_offset - 1, None)
    if found is None or found.last_stable_offset < end_offset:
        raise Failure("its leader here is changing", ExitCode.UNAVAILABLE)
    last = next((batch for batch in iterate_batches(found.archived.batches) if batch.next_offset == end_offset), None)
    fingerprint = Fingerprint.of(last) if last is not None and last.record_count else None
    return PartitionMirror(start_offset=found.log_start_offset, end_offset=end_offset, last=fingerprint)
