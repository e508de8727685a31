"""Carries out the writes of one `PartitionMirror`, and replaces it whenever the end of the log here is in doubt.

Each write names the end that it expects, so a repeat, a killed mirror or a second one writes nothing twice (M1).
"""

import asyncio
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from typing import Final, Protocol
from uuid import UUID

from broker.errors import ExpectedOffsetError
from cli.copying.malformed_batches import append_well_formed
from cli.copying.partition_routes import PartitionReader, PartitionWriter
from cli.mirroring.partition_mirror import Append, EndAt, Fingerprint, PartitionMirror, StartAt, StoppedError, Write
from cli.mirroring.source import Leader, LedPartition
from cli.mirroring.troubles import Troubles
from cli.terminal.failure import ExitCode, Failure
from kraft.background.backoff import Backoff
from wire.record_batch import iterate_batches

PAUSE_FIRST_S: Final = 0.1
PAUSE_MAX_S: Final = 2.0
HERE: Final = "here"
"""The side of a partition's troubles in this cluster."""


class Routes(PartitionReader, PartitionWriter, Protocol):
    """The requests of one partition here; they raise Failure."""


class Destination(Protocol):
    """A partition of this cluster."""

    @property
    def leader_id(self) -> int | None: ...

    def turn(self) -> AbstractAsyncContextManager[Routes]:
        """Wait until the partition may send a request."""
        ...


@dataclass(slots=True)
class Totals:
    """What all feeds have written and found."""

    size_bytes: int = 0
    records_count: int = 0
    changed: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when a feed has begun or written."""
    topics_are_stale: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when a topic here seems to be promoted or deleted."""


def new_backoff() -> Backoff:
    """Return the pauses of a mirror between its attempts at the source or at this cluster."""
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
        """`topic_id`: at the source."""
        self.topic = topic
        self.topic_id = topic_id
        self.partition = partition
        self.name = f"{topic}-{partition}"
        self.destination = destination
        self.mirror: PartitionMirror | None = None
        """None until the end of the log here is known."""
        self.leader = Leader()
        """At the source."""
        self.goal: int | None = None
        """Where to stop, if the command stops by itself."""
        self.evens_end = False
        """Whether the log must end exactly at the goal."""
        self.is_stopped = False
        self.fetch_due_s = 0.0
        self.fetch_backoff = new_backoff()
        self.fetch_wait_ms = 0
        """How long a fetch must wait for this partition's records, if the source needs time to read them."""
        self.served_round = 0
        """The last fetch in which the partition did not lose its turn to others."""
        self._troubles = troubles
        self._totals = totals
        self._is_writing = False
        self._has_news = asyncio.Event()

    @property
    def led(self) -> LedPartition:
        return LedPartition(self.topic, self.partition, self.leader.epoch)

    @property
    def has_read_all(self) -> bool:
        mirror, goal = self.mirror, self.goal
        return mirror is not None and mirror.stable_offset is not None and goal is not None and mirror.position >= goal

    @property
    def is_idle(self) -> bool:
        """Whether all that was fetched is written."""
        return not self._is_writing and not self._has_news.is_set()

    def wake(self) -> None:
        """Call it when the mirror has taken an answer of the source."""
        if self.mirror is not None and self.mirror.stable_offset is not None and not self._is_writing:
            if self._next_write(self.mirror) is None:
                self._troubles.clear(self.name, side=HERE)
            else:
                self._has_news.set()

    def stop(self, error: StoppedError) -> None:
        """Fetch no more; what is queued is still written."""
        self.is_stopped = True
        self._troubles.note(self.name, Failure(str(error)))

    async def run(self, end_offset: int) -> None:
        """`end_offset`: where the log is believed to end. Returns only after `stop`."""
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
                    failure.exit_code = ExitCode.UNAVAILABLE  # the feed will be ended
                    self._totals.topics_are_stale.set()
                self._troubles.note(self.name, failure, side=HERE)
                pause_s = backoff.take_s()
            self.mirror, self._is_writing = None, False
            self._has_news.clear()
            await asyncio.sleep(pause_s)

    async def _resume(self, end_offset: int) -> PartitionMirror:
        async with self.destination.turn() as routes:
            await routes.end_at(end_offset, end_offset)
            if not end_offset:
                return PartitionMirror(start_offset=0, end_offset=0, last=None)
            found = await routes.read_object(end_offset - 1, None)
        if found is None or found.last_stable_offset < end_offset:
            raise Failure("its leader here is changing", ExitCode.UNAVAILABLE)
        last = next((one for one in iterate_batches(found.stored.batches) if one.next_offset == end_offset), None)
        fingerprint = Fingerprint.of(last) if last is not None and last.record_count else None
        return PartitionMirror(start_offset=found.log_start_offset, end_offset=end_offset, last=fingerprint)

    async def _write_all(self, mirror: PartitionMirror, backoff: Backoff) -> None:
        while True:
            await self._has_news.wait()
            self._is_writing = True
            self._has_news.clear()
            while await self._write_next(mirror):
                self._troubles.clear(self.name, side=HERE)
                backoff.reset()
            self._is_writing = False

    async def _write_next(self, mirror: PartitionMirror) -> bool:
        if not mirror.queued_bytes and self._next_write(mirror) is None:
            return False
        async with self.destination.turn() as routes:
            write = self._next_write(mirror)  # with what has arrived meanwhile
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
                    await routes.end_at(mirror.end_offset, mirror.end_offset)  # fails unless it is still the mirror
                    await routes.start_at(write.start_offset)
        mirror.on_written(write)
        self._totals.changed.set()
        return True

    def _warn(self, text: str) -> None:
        self._troubles.warn_once(f"{self.name}: {text}")

    def _next_write(self, mirror: PartitionMirror) -> Write | None:
        return mirror.next_write(evens_end_at=self.goal if self.evens_end else None)
