"""Writes the records of one client to one partition, in one request at a time with all the records that wait.

`dispatcher.py` decides when. It calls the methods that are no coroutines with its mutex held, or from the one task that
has the writer's request.

Invariant: records are written in the order of the calls of `add`. `write_rules.py` ensures that each is written once.
"""

from __future__ import annotations

import functools
import math
import threading
from collections import deque
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct

from kraft_log._clock import monotonic
from kraft_log.core.producing.bundles import Part
from kraft_log.core.producing.pending_writes import apply_schema, own_copy
from kraft_log.core.producing.write_plan import RUN_BYTES
from kraft_log.core.producing.write_rules import (
    TURN_S,
    Identities,
    Sequencer,
    Stamp,
    is_about_records,
    send_batches,
    send_in_halves,
)
from kraft_log.core.protocol.calls import MSGPACK
from kraft_log.core.protocol.foreign_answers import unconfirmed_write
from kraft_log.core.protocol.full_disks import failing_on_full_disk
from kraft_log.core.protocol.retries import PostponedError
from kraft_log.core.requests.session import CALLS
from kraft_log.core.runtimes.transfer import amount_and_rate
from kraft_log.errors import KraftError, OutcomeUnknown, Refused, Unavailable

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kraft_log.core.producing.bundles import Bundles
    from kraft_log.core.producing.pending_writes import PendingWrite, Row
    from kraft_log.core.protocol.calls import Call, Options
    from kraft_log.core.requests.session import Session

REQUEST_BYTES_MAX: Final = RUN_BYTES
REQUEST_RECORDS_MAX: Final = 5_000
STALLED_S: Final = 1.0
"""How long a partition may accept none of its records before it counts as stalled."""
ALONE_S: Final = 60.0
"""For how long a partition shares no request after a failure, unless it accepts a batch within `TURN_S` before then."""


class _Offset(Struct, gc=False):
    offset: int


class _Offsets(Struct):
    offsets: list[msgspec.Raw]


_encode: Final = msgspec.msgpack.Encoder().encode
_decode_offsets: Final = msgspec.json.Decoder(_Offsets).decode
_decode_offset: Final = msgspec.json.Decoder(_Offset).decode


class PartitionWriter:
    """The writes that wait for one partition, and those that are *taken* for its next or its running request.

    The requests run in the background, so that cancelling one caller does not end a request that others share.
    """

    def __init__(self, session: Session, identities: Identities, bundles: Bundles, topic: str, partition: int) -> None:
        self.bundles = bundles
        self.topic = topic
        self.partition = partition
        self.waiting_bytes = 0
        self.stalls_s = math.inf
        """The time from which the partition counts as stalled. It is infinite exactly while the writer is idle."""
        self.accepted_s = -math.inf
        """When the partition has last accepted a batch."""
        self.has_long_write = False
        """Whether a write that may outlast the timeout, as part of a grown run, has come since the writer was idle."""
        self._session = session
        self._waiting: deque[PendingWrite] = deque()
        self._taken: list[PendingWrite] = []
        self._batches: list[list[Row]] | None = None
        """The records of `_taken` as batches. The sequencer recognizes a batch that has been sent by its identity."""
        self._posted: Sequence[PendingWrite] = ()
        """The writes of the batch that was numbered last."""
        self._postponement: KraftError | None = None
        """Why the last turn of the taken writes has failed."""
        self._is_turn = False
        self._alone_until_s = -math.inf
        self._slow_request: str | None = None
        """The size and the rate of the last slow request that has succeeded since the writer was idle."""
        self._sequencer = Sequencer(
            session,
            lambda spent, by_s: session.before_write(topic, identities.after(spent, by_s)),
            topic,
            partition,
            self.is_given_up,
        )

    # ---- the queue

    @property
    def has_writes(self) -> bool:
        return bool(self._taken or self._waiting)

    @property
    def has_taken(self) -> bool:
        return bool(self._taken)

    @property
    def is_postponed(self) -> bool:
        return self._postponement is not None

    @property
    def goes_alone(self) -> bool:
        """Whether the next request must be the writer's own, as it repeats a batch or might delay other partitions."""
        return self._sequencer.unsettled is not None or monotonic() < self._alone_until_s

    @property
    def held_bytes(self) -> int:
        return self.waiting_bytes + sum(write.size for write in self._taken)

    @property
    def buffered_bytes(self) -> int:
        """`held_bytes` without the grown runs of `send_many`, which have a bound of their own."""
        if not self.has_long_write:
            return self.held_bytes
        return sum(write.size for write in self.unfinished_writes() if write.run.scale == 1)

    def unfinished_writes(self) -> list[PendingWrite]:
        return [*self._taken, *self._waiting]

    def is_given_up(self) -> bool:
        """Whether nobody waits for the taken writes any more."""
        return all(write.run.is_withdrawn for write in self._taken)

    def add(self, write: PendingWrite) -> None:
        # Python runs a signal handler only after a call, so these three lines take effect together.
        self.has_long_write |= write.run.scale > 1
        self.waiting_bytes += write.size
        self._waiting.append(write)

    def rest(self) -> None:
        """Mark the writer as idle. It keeps only what its next batch needs to continue the sequence."""
        self.stalls_s = math.inf
        self._slow_request = None
        self.has_long_write = False

    async def wait_for_turn(self, write: PendingWrite) -> None:
        """Wait until the write has ended or its deadline. Raise Unavailable if it is still in the queue then."""
        await write.ended.wait(min(write.run.deadline_s - monotonic(), threading.TIMEOUT_MAX))
        with self._session.runtime.mutex:
            if not write.is_taken and not write.ended.is_set():
                write.run.is_withdrawn = True
                raise Unavailable(
                    f"timed out behind earlier records for partition {self.topic}-{self.partition}: "
                    "raise timeout_s, or give send_many a client of its own"
                )

    def take(self, now_s: float) -> bool:
        """Choose the writes for the next request, unless some are taken already. Return whether there are any."""
        if self._taken and (self.is_given_up() or now_s >= self.deadline_s):
            self.fail_taken(self._postponement or self._unsent_error())
        if self._taken:
            return True
        size = 0
        count = 0
        # A request has the deadline of its oldest write. A write with little time left fails unsent, because its
        # timeout would leave the outcome unknown for all writes in the request.
        too_late_s = now_s + min(STALLED_S, self._session.timeout_s / 4)
        while self._waiting:
            write = self._waiting[0]
            if write.run.is_withdrawn or write.run.deadline_s < too_late_s:
                self._fail_first(self._unsent_error())
                continue
            size += write.size
            count += len(write.rows)
            if self._taken and (size > REQUEST_BYTES_MAX or count > REQUEST_RECORDS_MAX):
                break
            self._taken.append(self._pop_first())
        return bool(self._taken)

    def measure_taken(self) -> tuple[int, int]:
        """Return the bytes and the records that the taken writes add to a bundle."""
        size = 0
        count = 0
        for write in self._taken:
            size += write.size * (2 if write.schema else 1)  # they also share the request that has them in base64
            count += len(write.rows)
        return size, count

    def drop_late_writes(self, now_s: float) -> None:
        """Fail the first writes if nobody waits for them, or their time is over. A grown run may still be moving."""

        def is_late(write: PendingWrite) -> bool:
            return now_s >= write.run.deadline_s and write.run.scale == 1

        if self._taken and (self.is_given_up() or is_late(self._taken[0])):
            self.fail_taken(self._postponement or self._unsent_error())
        while self._waiting and (self._waiting[0].run.is_withdrawn or is_late(self._waiting[0])):
            self._fail_first(self._unsent_error())

    @property
    def deadline_s(self) -> float:
        return min(write.run.deadline_s for write in self._taken)

    def _pop_first(self) -> PendingWrite:
        write = self._waiting.popleft()
        self.waiting_bytes -= write.size
        write.is_taken = True
        return write

    # ---- outcomes

    def _fail_first(self, error: BaseException) -> None:
        write = self._pop_first()
        write.error = error
        write.ended.set()

    def fail_all(self, error: BaseException) -> None:
        self.fail_taken(error)
        while self._waiting:
            self._fail_first(own_copy(error))

    def fail_taken(self, error: BaseException) -> None:
        """End the taken writes without another attempt. Those that may have been written get OutcomeUnknown instead."""
        batch = self._sequencer.unsettled
        if batch is not None and batch.is_in_doubt:
            unknown = OutcomeUnknown(
                f"partition {self.topic}-{self.partition} may have written the records, and has not confirmed them"
            )
            unknown.__cause__ = error
            for write in self._posted:
                write.error = own_copy(error if isinstance(error, OutcomeUnknown) else unknown)
                write.doubtful_count = min(len(write.rows), len(batch.records))
        for write in self._taken:
            if write.error is None and write.written_count < len(write.rows):
                write.error = own_copy(error)
        self._end_taken()

    def _end_taken(self) -> None:
        writes = self._taken
        self._sequencer.give_up()
        self._taken = []
        self._posted = ()
        self._batches = None
        self._postponement = None
        for write in writes:
            write.ended.set()

    def _end_failed(self) -> None:
        """End the taken writes that have failed before they were numbered."""
        failed = [write for write in self._taken if write.error is not None]
        if failed:
            self._taken = [write for write in self._taken if write.error is None]
        for write in failed:
            write.ended.set()

    def _note_written(self, writes: Sequence[PendingWrite], count: int, offset: int) -> None:
        """Count a batch of `count` records, which are all those of several writes, or the next ones of one write."""
        now_s = monotonic()
        self.accepted_s = now_s
        self.stalls_s = now_s + STALLED_S
        deadline_s = now_s + self._session.timeout_s
        for write in writes:
            own_count = min(count, len(write.rows))
            if not write.written_count:
                write.first_offset = offset
            write.written_count += own_count
            write.run.deadline_s = deadline_s
            if offset >= 0:
                offset += own_count

    def _unsent_error(self) -> Unavailable:
        name = f"partition {self.topic}-{self.partition}"
        if self._slow_request is None:
            return Unavailable(f"{name} accepted no records in time")
        return Unavailable(
            f"timed out behind earlier records for {name}, which last accepted {self._slow_request}: "
            "raise timeout_s, or send less at once"
        )

    # ---- in a bundle

    @property
    def taken(self) -> Sequence[PendingWrite]:
        return self._taken

    async def to_part(self) -> Part[list[Row]] | None:
        """Number the taken writes as one batch, or return None if all have failed already. Raises KraftError."""
        self._end_failed()
        if not self._taken:
            return None
        rows = _rows_of(self._taken)
        self._batches = [rows]
        self._posted = self._taken
        batch = await self._sequencer.number(rows, self.deadline_s)
        return Part(self.partition, self._sequencer, batch, _encode({"records": rows}))

    def note_part(self, part: Part[list[Row]], *, has_more_time: bool) -> None:
        """End the taken writes if the bundle has decided them. Otherwise they stay taken, for `send_alone`.

        A bundle has the deadline of its oldest write. `has_more_time` says that this writer's own is later.
        """
        if part.offset is not None:
            self._session.note_leader(self.topic, self.partition, part.leader_id)
            self._note_written(self._taken, len(part.batch.records), part.offset)
            self._end_taken()
        elif part.throttled is not None and not has_more_time:
            self.fail_taken(part.throttled)
        else:
            self._alone_until_s = monotonic() + ALONE_S

    # ---- alone

    async def send_alone(self, *, is_turn: bool) -> None:
        """Send the taken writes in requests of their own, and end them. After a failed turn they stay taken."""
        began_s = monotonic()
        await apply_schema(self._session, self.topic, self._taken)
        self._end_failed()
        if not (writes := self._taken):
            return
        self._is_turn = is_turn
        try:
            with failing_on_full_disk(is_wanted=all(write.fails_on_full_disk for write in writes)):
                await send_in_halves(writes, self._send_together)
        except PostponedError as postponed:
            self._postponement = postponed.error
            self._alone_until_s = monotonic() + ALONE_S
            return
        now_s = monotonic()
        error = writes[-1].error
        if error is not None and not isinstance(error, Refused):
            self._alone_until_s = now_s + ALONE_S
        elif now_s < began_s + TURN_S:
            self._alone_until_s = -math.inf
        elif now_s > began_s + STALLED_S and error is None:
            self._slow_request = amount_and_rate(sum(write.size for write in writes), now_s - began_s)
        self._end_taken()

    async def _send_together(self, writes: Sequence[PendingWrite]) -> None:
        """Send the writes in one request, and record the outcome in each write.

        If the records of several writes are refused, it raises that error, so that the writes are sent in halves and
        a bad record fails only its own caller. A single write is written up to its first bad record.
        """
        is_whole = writes is self._taken
        batches = self._batches if is_whole else None
        if batches is None:
            batches = writes[0].batches() if len(writes) == 1 else [_rows_of(writes)]
        if is_whole:
            self._batches = batches
        try:
            if len(writes) == 1:
                await send_batches(batches, functools.partial(self._send_batch, writes))
            else:
                await self._send_batch(writes, batches[0], None)
        except KraftError as error:
            if len(writes) > 1 and is_about_records(error):
                raise
            for write in writes:
                write.error = own_copy(error)

    async def _send_batch(self, writes: Sequence[PendingWrite], rows: list[Row], following: list[Row] | None) -> None:
        """Send the next records of the writes, and count them as written or doubtful. Raises KraftError."""
        self._posted = writes
        try:
            offset = await self._post(writes, rows, following if writes[0].run.uploads_ahead else None)
        except OutcomeUnknown:
            for write in writes:
                write.doubtful_count = min(len(write.rows), len(rows))
            raise
        self._note_written(writes, len(rows), offset)

    async def _post(self, writes: Sequence[PendingWrite], rows: list[Row], following: list[Row] | None) -> int:
        """Write the records in one request, all or none, and return the offset of the first record. Raises KraftError.

        The offset is -1 if an earlier attempt wrote the records so long ago that the leader has forgotten their offset.
        """

        def build(rows: list[Row], stamp: Stamp, timeout_ms: int) -> tuple[Call[object], dict[str, str]]:
            return _produce_call(self.topic, self.partition, timeout_ms)._replace(body=_encode({"records": rows})), {
                "Producer-Id": str(stamp.producer_id),
                "Producer-Epoch": str(stamp.producer_epoch),
                "Producer-Seq": str(stamp.base_sequence),
            }

        # Only the first batch can be postponed. A partition that has responded to it is not stalled.
        is_turn, self._is_turn = self._is_turn, False
        deadline_s = min(write.run.deadline_s for write in writes)
        run_scale = max(write.run.scale for write in writes)
        try:
            answer = await self._sequencer.write(
                rows, build, deadline_s, following=following, run_scale=run_scale, is_turn=is_turn
            )
        except KraftError as error:
            if error.status == 404:
                self._session.forget_size(self.topic)
            raise
        if answer is None:
            return -1
        try:
            return _decode_offset(_decode_offsets(answer.body).offsets[0]).offset
        except (msgspec.DecodeError, IndexError):
            raise unconfirmed_write(answer) from None


async def send_bundle(session: Session, writers: Sequence[PartitionWriter], *, is_turn: bool) -> None:
    """Make the first attempt for the taken writes of several writers of one topic.

    Raises KraftError if there is no producer id, and then nothing was sent.
    """
    writes = [write for writer in writers for write in writer.taken]
    for write in writes:
        if write.run.scale > 1:  # the bundle may have waited behind others of its run, which wait for a quota
            write.run.deadline_s = monotonic() + session.timeout_s
    await apply_schema(session, writers[0].topic, writes)
    parts = {writer: part for writer in writers if (part := await writer.to_part()) is not None}
    deadline_s = min(write.run.deadline_s for write in writes)
    with_more_time = {writer for writer in parts if writer.deadline_s > deadline_s + STALLED_S}

    def postpone_deadlines(overrun_s: float) -> None:
        """Leave time for the repetitions, if the bundle of a grown run was moving for long before it failed."""
        for write in writes:
            if write.run.scale > 1:
                write.run.deadline_s = max(write.run.deadline_s, deadline_s + overrun_s)

    options: Options = {
        "_is_given_up": lambda: all(writer.is_given_up() for writer in writers),
        "_on_overrun": postpone_deadlines,
    }
    run_scale = max(write.run.scale for write in writes)
    try:
        await writers[0].bundles.send(list(parts.values()), deadline_s, options, run_scale=run_scale, is_turn=is_turn)
    finally:
        for writer, part in parts.items():
            writer.note_part(part, has_more_time=writer in with_more_time)


def _rows_of(writes: Sequence[PendingWrite]) -> list[Row]:
    return writes[0].rows if len(writes) == 1 else [row for write in writes for row in write.rows]


@functools.lru_cache(maxsize=1024)
def _produce_call(topic: str, partition: int, timeout_ms: int) -> Call[object]:
    """Return the produce call without its body. It is cached, because most requests have the same timeout."""
    call = CALLS.produce_record_to_partition(topic, partition, {}, timeout=timeout_ms)
    return call._replace(content_type=MSGPACK, shapes=None)
