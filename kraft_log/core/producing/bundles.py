"""Makes the first attempt for the batches of several partitions in one request, which is called a *bundle*.

A bundle is never repeated, and has no errors of its own, except that it waits out a 429 as a whole. The caller gives
each part without an offset to the `write` of its `Sequencer`, and `write_rules.py` then decides as for any other batch.

Invariants: a part's numbers are spent before it leaves (P2). It is in doubt from the moment that it may leave, until a
response says that it was not written (S15).
"""

from __future__ import annotations

import math
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, Generic, TypeVar

import msgspec
from msgspec import Struct

from kraft_log._clock import monotonic
from kraft_log.core.links.sizes import BATCH_BYTES_MAX
from kraft_log.core.producing.write_rules import Records, node_timeout_ms
from kraft_log.core.protocol.calls import MSGPACK, Call, Options, segment
from kraft_log.core.protocol.retries import ABOVE_QUOTA, ProxyFailureError
from kraft_log.core.requests.session import empty_write
from kraft_log.errors import KraftError, OutcomeUnknown

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

    from kraft_log.core.producing.write_rules import NumberedBatch, Sender, Sequencer
    from kraft_log.core.protocol.calls import Answer

PARTS_MAX: Final = 500
"""The most parts that a node takes in one request."""
BUNDLE_RECORDS_MAX: Final = 10_000
PART_OVERHEAD_BYTES: Final = 120
"""The most that a part adds to its body: the names of the fields, the partition and the producer's numbers."""
NEAR_AT_ONCE: Final = 2
"""More full requests at a time would not make a near node faster, but would make its other clients wait longer."""
FAR_BUNDLE_BYTES: Final = 64_000
"""The size of a bundle to a far node. Each connection begins slowly, so many small requests fill a link sooner."""
REFUSED_S: Final = 60.0
"""For how long batches go alone after a node or a proxy has refused a bundle."""

T = TypeVar("T")


class Part(Struct, Generic[Records], eq=False):
    """A partition's batch in a bundle, with its outcome after `Bundles.send`."""

    partition: int
    sequencer: Sequencer
    batch: NumberedBatch[Records]
    body: bytes | bytearray
    """The body that the batch's own request would have."""
    is_record_batch: bool = False
    """Whether the body is one of Kafka's record batches, which carries its numbers itself."""
    offset: int | None = None
    leader_id: int | None = None
    throttled: KraftError | None = None
    """The last 429, if the time is over before a node has taken the bundle. The part is then not repeated."""


class _Result(Struct, gc=False):
    outcome: str
    offset: int | None = None
    leader_id: int | None = None


class _Response(Struct):
    results: list[_Result]


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.json.Decoder(_Response).decode


def bundle_bytes(*, is_far: bool) -> int:
    """Return the size up to which batches share a request."""
    return FAR_BUNDLE_BYTES if is_far else BATCH_BYTES_MAX


def fill_bundles(items: Iterable[T], measure: Callable[[T], tuple[int, int]], bytes_max: int) -> Iterator[list[T]]:
    """Divide batches among bundles, in their order. `measure` returns a batch's bytes and its number of records.

    A batch that is too large for a bundle is alone in its list.
    """
    some: list[T] = []
    total_bytes = 0
    total_count = 0
    for item in items:
        size_bytes, count = measure(item)
        total_bytes += size_bytes + PART_OVERHEAD_BYTES
        total_count += count
        if some and (total_bytes > bytes_max or total_count > BUNDLE_RECORDS_MAX or len(some) == PARTS_MAX):
            yield some
            some = []
            total_bytes = size_bytes + PART_OVERHEAD_BYTES
            total_count = count
        some.append(item)
    if some:
        yield some


class Bundles:
    """Sends the bundles of one topic."""

    def __init__(self, sender: Sender, topic: str) -> None:
        self._sender = sender
        self._topic = topic
        self._refused_s = -math.inf

    @property
    def is_usable(self) -> bool:
        """Whether batches may share a request now."""
        return monotonic() > self._refused_s + REFUSED_S

    async def send(
        self,
        parts: Sequence[Part[Any]],
        deadline_s: float,
        options: Options,
        *,
        run_scale: float = 1,
        is_turn: bool = False,
    ) -> None:
        """Send the parts, and note the outcome in each part and its sequencer. It raises no KraftError.

        `options` has the caller's `_is_given_up`. `run_scale` and `is_turn` are those of `Sequencer.write`.
        """
        # The caller has only estimated the sizes, and records with many headers can need a second request.
        for some in fill_bundles(parts, lambda part: (len(part.body), 0), BATCH_BYTES_MAX):
            if self.is_usable and len(some[0].body) + PART_OVERHEAD_BYTES <= BATCH_BYTES_MAX:
                await self._attempt(some, deadline_s, options, run_scale=run_scale, is_turn=is_turn)

    async def _attempt(
        self, parts: Sequence[Part[Any]], deadline_s: float, options: Options, *, run_scale: float, is_turn: bool
    ) -> None:
        for part in parts:
            part.batch.is_in_doubt = True
        try:
            answer = await self._request(parts, deadline_s, options, run_scale=run_scale, is_turn=is_turn)
        except KraftError as error:
            self._note_failure(parts, error)
            return
        except Exception:  # it has come before an attempt, as from the application's token function
            for part in parts:
                part.batch.is_in_doubt = False
            raise
        try:
            results = _decode(answer.body).results
        except msgspec.DecodeError:
            results = []
        if len(results) != len(parts):  # another program has responded (P1)
            self._refused_s = monotonic()
            return
        for part, result in zip(parts, results, strict=True):
            part.batch.is_in_doubt = result.outcome != "not_written"
            if result.outcome == "written" and result.offset is not None:
                part.offset = result.offset
                part.leader_id = result.leader_id
                part.sequencer.note_written(part.batch)

    async def _request(
        self, parts: Sequence[Part[Any]], deadline_s: float, given: Options, *, run_scale: float, is_turn: bool
    ) -> Answer:
        sender = self._sender
        left_s = deadline_s - monotonic()
        timeout_ms = node_timeout_ms(sender, left_s, is_turn=is_turn)
        target = f"/v3/clusters/-/topics/{segment(self._topic)}/records:bundle?timeout={timeout_ms}"
        body = _encode({"parts": list(map(_document_of, parts))})
        call: Call[object] = Call("POST", target, body, MSGPACK, is_write=True, is_repeatable=False)
        options: Options = {**given, "retry": False, "patient": False, "attempt_s": sender.attempt_s}
        options["timeout_s"] = left_s
        options["_retry_after_429"] = True  # as a whole, because a request for each part would burden the node more
        request = partial(sender.request, leader_of=(self._topic, parts[0].partition))
        if run_scale <= 1:
            return await request(call, **options)
        options["_extra_moving_s"] = (run_scale - 1) * sender.timeout_s
        return await sender.quota_queue.send(request, call, empty_write(self._topic), options)

    def _note_failure(self, parts: Sequence[Part[Any]], error: KraftError) -> None:
        is_in_doubt = isinstance(error, OutcomeUnknown)
        is_throttled = error.status == ABOVE_QUOTA
        for part in parts:
            part.batch.is_in_doubt = is_in_doubt
            part.throttled = error if is_throttled and not is_in_doubt else None
        if (error.status is not None and not is_throttled) or _has_met_unknown_route(error):
            self._refused_s = monotonic()


def _document_of(part: Part[Any]) -> dict[str, object]:
    producer = None if part.is_record_batch else part.batch.stamp._asdict()
    return {"partition_id": part.partition, "body": part.body, "producer": producer}


def _has_met_unknown_route(error: BaseException | None) -> bool:
    """Whether a proxy has responded with its own 404, which otherwise counts only as a lost response (P1)."""
    while error is not None and not isinstance(error, ProxyFailureError):
        error = error.__cause__
    return error is not None and error.status == HTTPStatus.NOT_FOUND
