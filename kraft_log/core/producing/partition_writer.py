"""Writes the records of one client to one partition, in one request at a time with all the records that wait.

Invariant: records are written in the order of the calls of `add`. `write_rules.py` ensures that each is written once.
"""

from __future__ import annotations

import base64
import functools
import math
import threading
from collections import deque
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct

from kraft_log._clock import monotonic
from kraft_log._mutex import new_mutex
from kraft_log.core.links.sizes import BATCH_BYTES_MAX, BATCH_RECORDS_MAX, batch_slices
from kraft_log.core.producing.write_rules import (
    Identities,
    Sequencer,
    Stamp,
    is_about_records,
    send_batches,
    send_in_halves,
)
from kraft_log.core.protocol.calls import MSGPACK
from kraft_log.core.protocol.error_codes import PAYLOAD
from kraft_log.core.protocol.foreign_answers import unconfirmed_write
from kraft_log.core.protocol.full_disks import failing_on_full_disk, fails_on_full_disk
from kraft_log.core.requests.session import CALLS
from kraft_log.core.runtimes.transfer import amount_and_rate
from kraft_log.errors import KraftError, OutcomeUnknown, Refused, Unavailable

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kraft_log.core.protocol.calls import Call
    from kraft_log.core.requests.session import Session
    from kraft_log.core.runtimes.runtime import Signal
    from kraft_log.records import Header

REQUEST_BYTES_MAX: Final = 512 * 1024
REQUEST_RECORDS_MAX: Final = 5_000
RECORD_OVERHEAD_BYTES: Final = 16
STALLED_S: Final = 1.0
"""How long a request may take before its partition counts as stalled."""


class Row(Struct, gc=False, omit_defaults=True):
    """A record in a request."""

    value: bytes | None
    key: bytes | None = None
    headers: Sequence[Header] = ()
    timestamp: int | None = None

    @property
    def size(self) -> int:
        """The approximate size of the record in bytes."""
        size = len(self.value or b"") + len(self.key or b"") + RECORD_OVERHEAD_BYTES
        return (
            size + sum(len(header.name) + len(header.value or b"") for header in self.headers) if self.headers else size
        )


class _Offset(Struct, gc=False):
    offset: int


class _Offsets(Struct):
    offsets: list[_Offset]


_encode: Final = msgspec.msgpack.Encoder().encode
_decode_offsets: Final = msgspec.json.Decoder(_Offsets).decode


class PendingWrite(Struct, eq=False):
    """The records that one caller gives to a writer, with their outcome once `ended` is set.

    The records are written in their order, up to the first failure.
    """

    rows: list[Row]
    size: int
    deadline_s: float
    needs_schema: bool
    ended: Signal
    is_withdrawn: bool = False
    """Whether the caller was cancelled. The write then stops, unless it shares a request that others wait for."""
    is_taken: bool = False
    """Whether the write has left the queue of its writer."""
    fails_on_full_disk: bool = msgspec.field(default_factory=fails_on_full_disk.get)
    """Whether the caller waits for a full disk by itself. The sender has another thread, and so another context."""
    run_scale: int = 1
    """How many usual requests' worth of records the caller has given to all writers together."""
    uploads_ahead: bool = False
    first_offset: int = -1
    written_count: int = 0
    doubtful_count: int = 0
    """The number of records, directly after the written records, whose outcome is unknown."""
    error: BaseException | None = None

    def batches(self) -> list[list[Row]]:
        """Divide the records into requests. Only `send_many` has more records than one request takes."""
        if self.size <= BATCH_BYTES_MAX and len(self.rows) <= BATCH_RECORDS_MAX:
            return [self.rows]
        return [self.rows[part] for part in batch_slices(row.size for row in self.rows)]


class PartitionWriter:
    """Sends the pending writes of one partition. Any thread may add writes.

    The requests run in the background, so that cancelling one caller does not end a request that others share.
    """

    def __init__(self, session: Session, identities: Identities, topic: str, partition: int) -> None:
        self.partition = partition
        self.waiting_bytes = 0
        self.stalls_s = math.inf
        """The time from which the running request counts as stalled, as if the partition had no leader.

        It is infinite exactly while the writer is idle.
        """
        self.has_long_write = False
        """Whether a write that may outlast the timeout, as part of a grown run, has come since the writer was idle."""
        self._session = session
        self._topic = topic
        self._mutex = new_mutex()
        self._waiting: deque[PendingWrite] = deque()
        self._last: PendingWrite | None = None
        self._sender_number = 0
        """The number of the latest sender. An interrupted `add` may have left an earlier one, which must not send."""
        self._slow_request: str | None = None
        """The size and the rate of the last slow request that has succeeded since the writer was idle."""
        self._sending = sending = list[PendingWrite]()
        """The writes that the sender has taken last."""
        self._sequencer = Sequencer(
            session,
            lambda spent, by_s: session.before_write(topic, identities.after(spent, by_s)),
            topic,
            partition,
            lambda: all(write.is_withdrawn for write in sending),
        )

    def add(self, write: PendingWrite) -> None:
        """Queue a write for sending. Its signal `ended` is set when it is written or has failed."""
        with self._mutex:
            # The sender is started first, so that nothing is queued if no thread can be started.
            if self.stalls_s == math.inf:
                self._sender_number += 1
                self._session.runtime.spawn(self._send_all(self._sender_number))
                self.stalls_s = monotonic() + STALLED_S
            self.has_long_write |= write.run_scale > 1
            # Python runs a signal handler only after a call, so these three lines take effect together.
            self._last = write
            self.waiting_bytes += write.size
            self._waiting.append(write)

    async def wait_for_turn(self, write: PendingWrite) -> None:
        """Wait until the write has ended or its deadline. Raise Unavailable if it is still in the queue then."""
        await write.ended.wait(min(write.deadline_s - monotonic(), threading.TIMEOUT_MAX))
        with self._mutex:
            if not write.is_taken and not write.ended.is_set():
                write.is_withdrawn = True
                raise Unavailable(
                    f"timed out behind earlier records for partition {self._topic}-{self.partition}: "
                    "raise timeout_s, or give send_many a client of its own"
                )

    async def wait_until_idle(self) -> None:
        """Wait until every write that was added so far is written or has failed."""
        if (last := self._last) is not None:
            await last.ended.wait()

    async def _send_all(self, sender_number: int) -> None:
        while writes := self._take(sender_number):
            began_s = monotonic()
            try:
                if plain := [write for write in writes if write.needs_schema]:
                    await self._apply_schema(plain)
                if sendable := [write for write in writes if write.error is None]:
                    with failing_on_full_disk(is_wanted=all(write.fails_on_full_disk for write in sendable)):
                        await send_in_halves(sendable, self._send_together)
            except BaseException as error:  # noqa: BLE001 - the callers raise it
                for write in writes:
                    if write.error is None and write.written_count < len(write.rows):
                        write.error = own_copy(error)
            if (seconds := monotonic() - began_s) > STALLED_S and writes[0].error is None:
                self._slow_request = amount_and_rate(sum(write.size for write in writes), seconds)
            for write in writes:
                write.ended.set()
            # Let the callers that were just woken add their next records before the next request is formed. Otherwise
            # the callers would split into two groups that alternate for good, and the same records would take twice as
            # many requests and syncs.
            await self._session.runtime.let_others_run()

    def _take(self, sender_number: int) -> list[PendingWrite]:
        """Remove and return the writes for the next request. If there are none, mark the writer as idle."""
        writes: list[PendingWrite] = []
        size = 0
        count = 0
        now_s = monotonic()
        # A request has the deadline of its oldest write. A write with little time left fails unsent, because its
        # timeout would leave the outcome unknown for all writes in the request.
        too_late_s = now_s + min(STALLED_S, self._session.timeout_s / 4)
        with self._mutex:
            if sender_number != self._sender_number:
                return []
            while self._waiting:
                write = self._waiting[0]
                if writes and (size + write.size > REQUEST_BYTES_MAX or count + len(write.rows) > REQUEST_RECORDS_MAX):
                    break
                self.waiting_bytes -= self._waiting.popleft().size
                write.is_taken = True
                if write.is_withdrawn or write.deadline_s < too_late_s:
                    write.error = self._unsent_error()
                    write.ended.set()
                else:
                    writes.append(write)
                    size += write.size
                    count += len(write.rows)
            self._sending[:] = writes
            self.stalls_s = now_s + STALLED_S if writes else math.inf
            if not writes:
                self._last = self._slow_request = None
                self.has_long_write = False
        return writes

    def _unsent_error(self) -> Unavailable:
        name = f"partition {self._topic}-{self.partition}"
        if self._slow_request is None:
            return Unavailable(f"{name} accepted no records in time")
        return Unavailable(
            f"timed out behind earlier records for {name}, which last accepted {self._slow_request}: "
            "raise timeout_s, or send less at once"
        )

    async def _apply_schema(self, writes: Sequence[PendingWrite]) -> None:
        """Have a node encode the values with the topic's schema. One value that does not fit fails its write."""
        owned = [(write, row) for write in writes for row in write.rows if row.value is not None]
        if not owned:
            return
        call = CALLS.encode_records(
            self._topic, {"documents": [base64.b64encode(row.value or b"").decode() for _, row in owned]}
        )
        try:
            answer = await self._session.ask(
                call._replace(is_write=False), timeout_s=writes[0].deadline_s - monotonic(), _limits_whole_call=True
            )
        except KraftError as error:
            for write in writes:
                write.error = own_copy(error)
            return
        for (write, row), result in zip(owned, answer["results"], strict=True):
            if "data" in result:
                row.value = base64.b64decode(result["data"])
            elif write.error is None:
                message = f"a value does not fit the schema of topic {self._topic!r}: {result['error']}"
                write.error = Refused(message, 422, {"error_code": PAYLOAD, "message": message})

    async def _send_together(self, writes: Sequence[PendingWrite]) -> None:
        """Send the writes in one request, and record the outcome in each write.

        If the records of several writes are refused, it raises that error, so that the writes are sent in halves and
        a bad record fails only its own caller. A single write is written up to its first bad record.
        """
        if len(writes) == 1:
            try:
                await send_batches(writes[0].batches(), functools.partial(self._send_part, writes[0]))
            except KraftError as error:
                writes[0].error = error
            return
        try:
            offset = await self._post([row for write in writes for row in write.rows], writes[0].deadline_s)
        except KraftError as error:
            if is_about_records(error):
                raise
            for write in writes:
                write.error = own_copy(error)
                write.doubtful_count = len(write.rows) if isinstance(error, OutcomeUnknown) else 0
            return
        for write in writes:
            write.first_offset = offset
            write.written_count = len(write.rows)
            offset += len(write.rows) if offset >= 0 else 0

    async def _send_part(self, write: PendingWrite, rows: list[Row], following: list[Row] | None) -> None:
        """Send the next records of a write, and count them as written or doubtful. Raises KraftError."""
        try:
            offset = await self._post(
                rows, write.deadline_s, following if write.uploads_ahead else None, write.run_scale
            )
        except OutcomeUnknown:
            write.doubtful_count = len(rows)
            raise
        write.first_offset = write.first_offset if write.written_count else offset
        write.written_count += len(rows)
        if write.written_count < len(write.rows):  # each request of `send_many` has the whole timeout
            write.deadline_s = monotonic() + self._session.timeout_s
            self.stalls_s = monotonic() + STALLED_S

    async def _post(
        self, rows: list[Row], deadline_s: float, following: list[Row] | None = None, run_scale: int = 1
    ) -> int:
        """Write the records in one request, all or none, and return the offset of the first record. Raises KraftError.

        The offset is -1 if an earlier attempt wrote the records so long ago that the leader has forgotten their offset.
        """

        def build(rows: list[Row], stamp: Stamp, timeout_ms: int) -> tuple[Call[object], dict[str, str]]:
            return _produce_call(self._topic, self.partition, timeout_ms)._replace(body=_encode({"records": rows})), {
                "Producer-Id": str(stamp.producer_id),
                "Producer-Epoch": str(stamp.producer_epoch),
                "Producer-Seq": str(stamp.base_sequence),
            }

        try:
            answer = await self._sequencer.write(rows, build, deadline_s, following=following, run_scale=run_scale)
        except KraftError as error:
            if error.status == 404:
                self._session.forget_size(self._topic)
            raise
        if answer is None:
            return -1
        try:
            return _decode_offsets(answer.body).offsets[0].offset
        except (msgspec.DecodeError, IndexError):
            raise unconfirmed_write(answer) from None


@functools.lru_cache(maxsize=1024)
def _produce_call(topic: str, partition: int, timeout_ms: int) -> Call[object]:
    """Return the produce call without its body. It is cached, because most requests have the same timeout."""
    call = CALLS.produce_record_to_partition(topic, partition, {}, timeout=timeout_ms)
    return call._replace(content_type=MSGPACK, shapes=None)


def own_copy(error: BaseException) -> BaseException:
    """Return a copy of a KraftError for one of the callers that share it. Other errors are returned as they are.

    Each caller needs its own copy, because a traceback and a `progress` are added to the error that it raises.
    """
    if not isinstance(error, KraftError):
        return error
    own = type(error)(str(error), error.status, error.details)
    own.retry_after_s = error.retry_after_s
    own.__cause__ = error.__cause__
    return own
