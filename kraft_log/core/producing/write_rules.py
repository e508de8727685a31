"""How records and schedules are written exactly once: with sequences or keys, and in halves if they are refused.

The Python clients and the commands encode their records differently, but all send them through this module.

Invariants:
- A batch has a producer id and a sequence number. So it can be repeated until it has an answer, and is still written
  only once (S13).
- A sequence number never passes to another record (P2). A refusal is about one copy of a request, and a proxy may have
  sent another copy that was written. The leader would take other records with that number for a repetition, and
  acknowledge them without writing them. So after a failure, the partition's next batch has a higher producer epoch.
  That also keeps a late copy of the failed batch from being written after later records.
- A batch that has left in a bundle, or whose turn has failed, keeps its numbers and its doubt for its next attempt
  (S15). Its numbers are spent all the same, so any other batch gets a higher epoch.
"""

from __future__ import annotations

import os
from functools import partial
from itertools import zip_longest
from typing import TYPE_CHECKING, Any, Final, Generic, NamedTuple, Protocol, Self, TypeVar, Unpack

from msgspec import Struct

from kraft_log._clock import monotonic
from kraft_log.core.links.uploads_ahead import UploadsAhead
from kraft_log.core.protocol.error_codes import FENCED_PRODUCER, OUT_OF_ORDER_SEQUENCE, WRITTEN_BEFORE
from kraft_log.core.protocol.foreign_answers import TOO_LARGE, is_from_node
from kraft_log.core.protocol.full_disks import fails_on_full_disk
from kraft_log.core.protocol.retries import PostponedError
from kraft_log.core.requests.session import CALLS, empty_write
from kraft_log.errors import KraftError, OutcomeUnknown, Refused

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping, Sequence

    from kraft_log.core.links.quota_queue import QuotaQueue
    from kraft_log.core.protocol.calls import Answer, Call, Options, T
    from kraft_log.core.runtimes.runtime import Runtime

SCHEDULES_MAX: Final = 1_000
"""The most schedules that a node takes in one request."""
REPEAT_S_MAX: Final = 300.0
"""The longest time for which a request with a key is repeated. The cluster recognizes it for twice as long."""
TURN_S: Final = 0.25
"""How long a node waits for a partition in a turn, which is an attempt that must soon make room for other batches."""
_SEQUENCES: Final = 2**31
"""Sequence numbers wrap around to 0 here, as for Kafka's producers."""


class _Divisible(Protocol):
    def __len__(self) -> int: ...
    def __getitem__(self, part: slice, /) -> Self: ...


Records = TypeVar("Records", bound=_Divisible)


class Sender(Protocol):
    """What a producer needs to reach its cluster. A client's `Session` has it, and the command line has its own."""

    runtime: Runtime
    timeout_s: float
    attempt_s: float
    quota_queue: QuotaQueue

    async def ask(self, call: Call[T], **options: Unpack[Options]) -> T:
        """Make a call and return its parsed answer. Raises KraftError."""

    async def request(
        self, call: Call[Any], leader_of: tuple[str, int] | None = None, **options: Unpack[Options]
    ) -> Answer:
        """Make a call that concerns the topic and partition `leader_of`, and return its answer. Raises KraftError."""


# ---- sequences


class Identity(NamedTuple):
    """The id and the epoch of an idempotent producer."""

    producer_id: int
    epoch: int


class Stamp(NamedTuple):
    """The numbers by which a leader recognizes a repeated batch (KIP-98)."""

    producer_id: int
    producer_epoch: int
    base_sequence: int


class NumberedBatch(Struct, Generic[Records], eq=False):
    """Records that have got their numbers, and may be sent only as they are."""

    records: Records
    stamp: Stamp
    is_in_doubt: bool = False
    """Whether an attempt may have written the records, so that no later refusal proves the opposite (S15)."""


def node_timeout_ms(sender: Sender, left_s: float, *, is_turn: bool) -> int:
    """Return the `timeout` of a write. The node gives up before the client, so its response can name the outcome."""
    wait_s = 0.9 * min(sender.attempt_s, left_s)
    return max(1, int(1000 * (min(wait_s, TURN_S) if is_turn else wait_s)))


class Identities:
    """Gives all partitions of a producer one producer id."""

    def __init__(self, sender: Sender) -> None:
        self._sender = sender
        self._lock = sender.runtime.lock()
        self._newest: Identity | None = None

    async def after(self, spent: Identity | None, deadline_s: float) -> Identity:
        """Return the producer id and epoch for a partition that can't go on with `spent`, or has no identity yet.

        The cluster is asked only if no other partition has already got a newer identity.
        """
        async with self._lock:
            if self._newest is None or self._newest == spent:
                call = CALLS.create_producer(
                    {} if spent is None else {"producer_id": spent[0], "producer_epoch": spent[1]}
                )
                # An id that is lost on the way has written nothing, so this call leaves no record in doubt.
                answer = await self._sender.ask(
                    call._replace(is_write=False), timeout_s=deadline_s - monotonic(), _limits_whole_call=True
                )
                self._newest = Identity(answer["producer_id"], answer["producer_epoch"])
            return self._newest


class _Request(NamedTuple):
    records: object
    stamp: Stamp
    call: Call[Any]
    headers: Mapping[str, str]


class Sequencer:
    """Numbers and sends the batches of one producer for one partition, one batch at a time."""

    def __init__(
        self,
        sender: Sender,
        identity_after: Callable[[Identity | None, float], Awaitable[Identity]],
        topic: str,
        partition: int,
        is_given_up: Callable[[], bool],
    ) -> None:
        """`identity_after` is `Identities.after`, or a function that calls it.

        `is_given_up` says whether nobody waits for the present batch any more. Its upload and its retries then stop.
        """
        self._is_given_up = is_given_up
        self._sender = sender
        self._identity_after = identity_after
        self._key = topic, partition
        self._identity: Identity | None = None
        self._sequence: int | None = None
        """The number of the next record, or None if the next batch needs a new producer epoch."""
        self.unsettled: NumberedBatch[Any] | None = None
        """The batch that has been numbered, and has neither succeeded nor failed for good."""
        self._uploads = UploadsAhead()
        self._ahead: _Request | None = None
        """The request whose upload has begun beside the last batch."""

    async def number(self, records: Records, deadline_s: float) -> NumberedBatch[Records]:
        """Give the records the next numbers, or return the unsettled batch if it is this object. Raises KraftError."""
        if self.unsettled is not None and self.unsettled.records is records:
            return self.unsettled
        self.unsettled = None
        if self._identity is None or self._sequence is None:
            self._identity = await self._identity_after(self._identity, deadline_s)
            self._sequence = 0
        # The epoch counts as spent from here on, so that every way out without a success leaves it spent.
        sequence, self._sequence = self._sequence, None
        self.unsettled = NumberedBatch(records, Stamp(*self._identity, sequence))
        return self.unsettled

    def note_written(self, batch: NumberedBatch[Any]) -> None:
        """Continue the sequence after the unsettled batch."""
        assert batch is self.unsettled
        self.unsettled = None
        self._sequence = _stamp_after(batch).base_sequence

    def give_up(self) -> None:
        """Forget the unsettled batch, if there is one. Its numbers stay spent."""
        self.unsettled = None
        self._ahead = None
        self._uploads.drop()

    async def write(
        self,
        records: Records,
        build: Callable[[Records, Stamp, int], tuple[Call[Any], Mapping[str, str]]],
        deadline_s: float,
        *,
        following: Records | None = None,
        run_scale: float = 1,
        is_turn: bool = False,
        may_restart: bool = True,
    ) -> Answer | None:
        """Write the records as one batch, all or none, and return the node's answer. Raises KraftError.

        `build` gets records, their numbers and the node's timeout in ms, and returns the call with its headers. The
        result is None if an earlier attempt wrote the batch so long ago that the leader has forgotten its offset.

        `following` is the object that the caller will write next if this batch succeeds. Its upload begins meanwhile.
        `run_scale` says how many usual requests' worth of records share the link. The batch may move for that many
        timeouts, so that a run which has grown on a fast link does not fail when the link slows down.
        With `is_turn`, it raises PostponedError instead of waiting for a stalled partition. The batch stays unsettled.

        Call it only through `send_in_halves`, because the halves of a refused batch inherit that batch's numbers.
        """
        batch = await self.number(records, deadline_s)
        left_s = deadline_s - monotonic()
        timeout_ms = node_timeout_ms(self._sender, left_s, is_turn=is_turn)
        request, self._ahead = self._ahead, None
        options: Options = {"repeatable": True, "patient": True, "attempt_s": self._sender.attempt_s}
        options["timeout_s"] = left_s
        options["_is_turn"] = is_turn
        if run_scale > 1:
            options["_extra_moving_s"] = (run_scale - 1) * self._sender.timeout_s
        if request is not None or following is not None:
            options["_exchange"] = self._uploads.exchange
        if request is None or request.records is not records or request.stamp != batch.stamp:
            request = _Request(records, batch.stamp, *build(records, batch.stamp, timeout_ms))
        if following is not None and not is_turn:
            next_stamp = _stamp_after(batch)
            self._uploads.following = build(following, next_stamp, timeout_ms)
            self._ahead = _Request(following, next_stamp, *self._uploads.following)
        options["headers"] = request.headers
        options["_is_given_up"] = self._is_given_up
        options["_fails_on_full_disk"] = fails_on_full_disk.get()
        try:
            answer = await self._request(batch, request.call, options, is_large=run_scale > 1)
        except KraftError as error:
            if error.code == WRITTEN_BEFORE:
                self.note_written(batch)
                self._uploads.drop()
                return None
            self.give_up()
            if may_restart and isinstance(error, Refused) and error.code in (OUT_OF_ORDER_SEQUENCE, FENCED_PRODUCER):
                # The leader does not expect these numbers, as after its log has lost records or was restored from a
                # backup. It would have recognized a written copy, so the batch can take the numbers of a new epoch.
                return await self.write(records, build, deadline_s, run_scale=run_scale, may_restart=False)
            if len(records) > 1 and is_about_records(error):
                self._sequence = batch.stamp.base_sequence
            raise
        self.note_written(batch)
        return answer

    async def _request(self, batch: NumberedBatch[Any], call: Call[Any], options: Options, *, is_large: bool) -> Answer:
        """Make the batch's call, and keep its doubt true however that ends."""
        was_in_doubt = batch.is_in_doubt
        options["_is_in_doubt"] = was_in_doubt
        batch.is_in_doubt = True  # for a cancellation
        try:
            if not is_large:
                return await self._sender.request(call, self._key, **options)
            request = partial(self._sender.request, leader_of=self._key)
            return await self._sender.quota_queue.send(request, call, empty_write(self._key[0]), options)
        except PostponedError as postponed:
            batch.is_in_doubt = isinstance(postponed.error, OutcomeUnknown)
            raise
        except OutcomeUnknown:
            raise
        except Exception as error:
            if was_in_doubt:  # the error has come before an attempt, as from the application's token function
                cause = error if isinstance(error, KraftError) else type(error).__name__
                raise OutcomeUnknown(
                    f"the records may have been written, and their retry has failed: {cause}"
                ) from error
            batch.is_in_doubt = False
            raise


def _stamp_after(batch: NumberedBatch[Any]) -> Stamp:
    producer_id, epoch, sequence = batch.stamp
    return Stamp(producer_id, epoch, (sequence + len(batch.records)) % _SEQUENCES)


# ---- keys


async def ask_once(sender: Sender, call: Call[T]) -> T:
    """Send a request about schedules with a new `Idempotency-Key`, so that a repetition changes nothing (D4)."""
    return await sender.ask(
        call._replace(is_repeatable=True),
        headers={"Idempotency-Key": os.urandom(16).hex()},
        attempt_s=sender.attempt_s,
        timeout_s=min(sender.timeout_s, REPEAT_S_MAX),
        _fails_on_full_disk=fails_on_full_disk.get(),
    )


# ---- halves


async def send_in_halves(records: Records, send: Callable[[Records], Awaitable[None]]) -> None:
    """Send the records with `send`. If they are refused for their size or content, send each half in the same way.

    Any other error ends it, and so does the refusal of a single record. All records before the failed piece are then
    written, and none after it was written. No piece that has succeeded is sent again.
    """
    try:
        await send(records)
    except KraftError as error:
        if len(records) == 1 or not is_about_records(error):
            raise
    else:
        return
    await send_in_halves(records[: len(records) // 2], send)
    await send_in_halves(records[len(records) // 2 :], send)


async def send_batches(batches: Sequence[Records], send: Callable[[Records, Records | None], Awaitable[None]]) -> None:
    """Send each batch as `send_in_halves` does. With a whole batch, `send` also gets the batch that follows it."""

    async def send_part(part: Records) -> None:
        await send(part, following if part is batch else None)

    for batch, following in zip_longest(batches, batches[1:]):  # noqa: B007 - the function above reads it
        await send_in_halves(batch, send_part)


def is_about_records(error: KraftError) -> bool:
    """Whether the request was too large for a node or a proxy, or may have a record that the topic does not take."""
    is_invalid = error.status in (400, 422) and is_from_node(error)
    return isinstance(error, Refused) and (error.status == TOO_LARGE or is_invalid)
