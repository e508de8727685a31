"""Limits the bytes of requests and answers that a node holds in memory at one time: its bytes in flight.

A request that would exceed the limit is refused with 429 and Retry-After. Bodies are checked before they are read, and
fetched records before they are encoded. Answers may use at most half of the limit, and the fuller that half is, the
less one fetch returns. So clients that do not read their answers can block neither writes nor other readers.
A batch that is larger than one fetch may be is read in its turn (`LargeBatches`).

`reserve` adds to a count and `set` replaces it, and both raise at the limit. `try_set` returns False instead. A method
whose name ends with `unchecked` ignores the limit, because its bytes are in memory already.

Invariant: a request releases its bytes when it ends, in every case. The bytes that its client has not read by then are
counted for the connection instead (`listener.py`).
"""

from __future__ import annotations

from contextvars import ContextVar
from typing import Final

from api.http.protocol.errors import THROTTLED, ApiError
from broker.fetches.large_batches import LargeBatches, SlowDownloads, Turn
from broker.steps import PARTITION_BYTES_MAX
from wire.errors import ErrorCode, RefusedError

FETCH_BYTES_MIN: Final = 64 * 1024
"""How many bytes one fetch may always return, however many bytes the node holds."""
FETCH_PARTS: Final = 8
"""One fetch may return at most 1 / FETCH_PARTS of the space that is still free for answers."""
SMALL_PARTS: Final = 8
"""Bytes count as few if they are at most 1 / SMALL_PARTS of the limit."""


class HttpBytesInFlight:
    """The count of all bytes of requests and answers that one node holds, and the limits of that count."""

    __slots__ = (
        "_alone_bytes_max",
        "_reserved_bytes",
        "answer_bytes",
        "answer_bytes_max",
        "bytes_max",
        "forwarded",
        "held_bytes",
        "large",
    )

    def __init__(self, bytes_max: int, downloads: SlowDownloads | None = None, *, alone_bytes_max: int = 0) -> None:
        self._alone_bytes_max = alone_bytes_max
        self.bytes_max = bytes_max
        self.held_bytes = 0
        self._reserved_bytes = 0
        """The part of `held_bytes` that belongs to records which other brokers have sent."""
        self.answer_bytes_max = bytes_max // 2
        self.answer_bytes = 0
        """The part of `held_bytes` that belongs to answers."""
        self.large = LargeBatches(
            self.answer_bytes_max, lambda: self.answer_bytes + self.forwarded.held_bytes, downloads
        )
        self.forwarded = LargeBatches(self.answer_bytes_max // 2, lambda: 0)
        """The turns of other nodes' calls. In one queue with the clients, two nodes could wait for each other."""

    @property
    def fetch_bytes_max(self) -> int:
        """The most bytes that the next fetch may return. The number shrinks as more answers wait in memory."""
        return max(
            (self.answer_bytes_max - self.answer_bytes - self.large.claimed_bytes) // FETCH_PARTS, FETCH_BYTES_MIN
        )

    @property
    def is_pressed(self) -> bool:
        """Whether answers use over three quarters of their limit, or a reader waits for its turn."""
        return 4 * self.answer_bytes > 3 * self.answer_bytes_max or bool(self.large.waiting)

    def check(self, count: int, own_bytes: int) -> None:
        """Raise ApiError (429) if `count` more bytes of a request that holds `own_bytes` would exceed the limit."""
        if self.held_bytes + count > self.bytes_max and not self._may_exceed_limit(count, own_bytes):
            raise ApiError(429, THROTTLED, _above_limit(self.held_bytes, self.bytes_max))

    def _may_exceed_limit(self, count: int, own_bytes: int) -> bool:
        """Whether a request may exceed the limit, because the other requests hold only few bytes.

        A node with little memory has a lower limit, which the largest allowed body would never fit. Such a request is
        bounded by `alone_bytes_max` instead.
        """
        is_nearly_alone = SMALL_PARTS * (self.held_bytes - own_bytes) <= self.bytes_max
        return is_nearly_alone and self.held_bytes + count <= self._alone_bytes_max

    def reserve(self, count: int) -> None:
        """Count the bytes of records that another broker has sent. Raises RefusedError if they exceed the limit.

        Such records may always take an eighth of the limit. Otherwise two nodes whose memory is full of requests for
        each other would both wait.
        """
        are_few = SMALL_PARTS * (self._reserved_bytes + count) <= self.bytes_max
        has_room = are_few or self.held_bytes + count <= self.bytes_max
        if not has_room and not self._may_exceed_limit(count, 0):
            raise RefusedError(ErrorCode.THROTTLING_QUOTA_EXCEEDED, _above_limit(self.held_bytes, self.bytes_max))
        self.held_bytes += count
        self._reserved_bytes += count

    def release(self, count: int) -> None:
        """Stop counting bytes that `reserve` has counted."""
        self.held_bytes -= count
        self._reserved_bytes -= count

    def add_unchecked(self, count: int) -> None:
        """Add `count` bytes without checking the limit. A negative `count` releases bytes."""
        self.held_bytes += count

    def add_answers_unchecked(self, count: int) -> None:
        """Add `count` bytes of answers, or release bytes if it is negative.

        The limit is not checked, because these bytes are in memory already.
        """
        self.held_bytes += count
        self.answer_bytes += count
        assert 0 <= self.answer_bytes <= self.held_bytes, (self.answer_bytes, self.held_bytes)


def _above_limit(held_bytes: int, bytes_max: int) -> str:
    return f"this node holds {held_bytes} bytes of requests in flight, and the limit is {bytes_max}: retry soon"


class RequestBytes:
    """The bytes in flight of one request. Every change is also applied to the node's `HttpBytesInFlight`."""

    __slots__ = ("_account", "_counted_bytes", "_is_released", "_large", "_turn", "answer_bytes", "body_bytes")

    def __init__(self, account: HttpBytesInFlight, large: LargeBatches | None = None) -> None:
        self._account = account
        self._large = large or account.large
        self._turn: Turn | None = None
        self._is_released = False
        self._counted_bytes = 0
        """The part of `answer_bytes` that the turn does not cover."""
        self.body_bytes = 0
        self.answer_bytes = 0

    @property
    def is_memory_short(self) -> bool:
        """Whether all requests of the node together hold more than half of its limit."""
        return 2 * self._account.held_bytes > self._account.bytes_max

    def separate(self) -> RequestBytes:
        """Return a new, empty count for a task that may outlive the request. The task must release that count."""
        return RequestBytes(self._account)

    def reserve_body(self, count: int) -> None:
        """Count `count` more bytes of the body. Raises ApiError (429) if they exceed the node's limit."""
        account = self._account
        account.check(count, self.body_bytes + self._counted_bytes)
        account.held_bytes += count
        self.body_bytes += count

    def set_body(self, total: int) -> None:
        """Set the counted size of the body to `total`. Raises ApiError (429) if a growth exceeds the node's limit."""
        if total > self.body_bytes:
            self.reserve_body(total - self.body_bytes)
        else:
            self._account.held_bytes -= self.body_bytes - total
            self.body_bytes = total

    def try_set_body(self, total: int) -> bool:
        """Set the counted size of the body to `total`, or return False if a growth exceeds the node's limit."""
        try:
            self.set_body(total)
        except ApiError:
            return False
        return True

    def add_body_unchecked(self, count: int) -> None:
        """Count bytes of the body that are in memory already, without a check. A negative `count` releases bytes."""
        self._account.held_bytes += count
        self.body_bytes += count

    @property
    def turn(self) -> Turn:
        """The request's claim to memory for large batches. Its bytes are a part of `answer_bytes`."""
        if self._turn is None:
            self._turn = Turn(self._large)
        if self._is_released:
            self._turn.close()
        return self._turn

    @property
    def turn_bytes(self) -> int:
        """The size of the large batches that the request holds in its turn."""
        return 0 if self._turn is None else self._turn.used_bytes

    def try_set_answer(self, total: int) -> bool:
        """Set the counted size of the answer to `total`, or return False if the node has no memory for that now.

        An answer that would take most of the free memory needs a turn, so that it leaves that memory to small reads.
        """
        account = self._account
        count = total - self._counted_bytes
        free_bytes = min(account.answer_bytes_max - account.answer_bytes, account.bytes_max - account.held_bytes)
        if self._turn is not None:
            count -= self._turn.used_bytes
        leaves_half_free = 2 * count <= free_bytes
        fits = leaves_half_free or count <= min(free_bytes, PARTITION_BYTES_MAX)
        if not (fits or (total > FETCH_BYTES_MIN and self.turn.take(total))):
            return False
        self.set_answer_unchecked(total)
        return True

    def reserve_answer(self, count: int) -> None:
        """Count `count` more bytes of the answer. Raises ApiError (429) if they exceed a limit."""
        account = self._account
        if self._turn is None and account.held_bytes + 2 * count <= account.answer_bytes_max:  # the usual case
            account.held_bytes += count
            account.answer_bytes += count
            self.answer_bytes = self._counted_bytes = self.answer_bytes + count
        elif not self.try_set_answer(self.answer_bytes + count):
            raise no_memory_error(self.answer_bytes + count)

    def set_answer_unchecked(self, total: int) -> None:
        """Set the counted size of the answer to `total`, without checking a limit.

        0 says that the request holds no records any more, and ends its turn.
        """
        counted_bytes = total
        turn = self._turn
        if turn is not None and turn.used_bytes:
            counted_bytes = 0 if turn.take(total) else total - turn.used_bytes
        self._account.add_answers_unchecked(counted_bytes - self._counted_bytes)
        self.answer_bytes = total
        self._counted_bytes = counted_bytes
        if turn is not None and not total:
            turn.end()

    def release(self) -> None:
        self._account.held_bytes -= self.body_bytes
        self.body_bytes = 0
        self._is_released = True
        if self.answer_bytes:
            self.set_answer_unchecked(0)
        if self._turn is not None:
            self._turn.close()


def no_memory_error(size_bytes: int) -> ApiError:
    message = (
        f"this node has no memory for a response of {size_bytes} bytes until other clients have read theirs: retry"
        " soon, or raise queued.max.request.bytes"
    )
    return ApiError(429, THROTTLED, message)


def reserve_expanded(body: bytes) -> bytes:
    """Return the body of a read. Raises ApiError (429) if decompression or encoding has made it too large to keep."""
    if len(body) > PARTITION_BYTES_MAX and not request_bytes().try_set_answer(len(body)):
        raise no_memory_error(len(body))
    return body


_current: Final[ContextVar[RequestBytes]] = ContextVar("held")


def count_request_bytes(account: HttpBytesInFlight, large: LargeBatches | None = None) -> RequestBytes:
    """Start a new count of bytes for the current task's request, which `request_bytes` returns from then on."""
    held = RequestBytes(account, large)
    _current.set(held)
    return held


def request_bytes() -> RequestBytes:
    return _current.get()
