"""Limits the bytes of requests and answers that a node holds in memory at one time: its bytes in flight.

A request that would exceed the limit is refused with 429 and Retry-After. Bodies are checked before they are read, and
fetched records before they are encoded. Answers may use at most half of the limit, and the fuller that half is, the
less one fetch returns. So clients that do not read their answers can block neither writes nor other readers.

Invariant: a request releases its bytes when it ends, in every case. The bytes that its client has not read by then are
counted for the connection instead (`listener.py`).
"""

from __future__ import annotations

from contextvars import ContextVar
from typing import Final

from api.http.protocol.errors import THROTTLED, ApiError
from wire.errors import ErrorCode, RefusedError

FETCH_BYTES_MIN: Final = 64 * 1024
"""How many bytes one fetch may always return, however many bytes the node holds."""
FETCH_PARTS: Final = 8
"""One fetch may return at most 1 / FETCH_PARTS of the space that is still free for answers."""


class InFlightBytes:
    """The count of all bytes of requests and answers that one node holds, and the limits of that count."""

    __slots__ = ("_alone_bytes_max", "answer_bytes", "answer_bytes_max", "bytes_max", "held_bytes")

    def __init__(self, bytes_max: int, *, alone_bytes_max: int = 0) -> None:
        self._alone_bytes_max = alone_bytes_max
        self.bytes_max = bytes_max
        self.held_bytes = 0
        self.answer_bytes_max = bytes_max // 2
        self.answer_bytes = 0
        """The part of `held_bytes` that belongs to answers."""

    @property
    def fetch_bytes_max(self) -> int:
        """The most bytes that the next fetch may return. The number shrinks as more answers wait in memory."""
        return max((self.answer_bytes_max - self.answer_bytes) // FETCH_PARTS, FETCH_BYTES_MIN)

    @property
    def is_pressed(self) -> bool:
        """Whether answers use over three quarters of their limit, so that unread answers will soon block readers."""
        return 4 * self.answer_bytes > 3 * self.answer_bytes_max

    def check(self, count: int, held_bytes: int, bytes_max: int, own_bytes: int = 0) -> None:
        """Raise ApiError (429) if `count` more bytes would exceed a limit. This does not count the bytes.

        `held_bytes + count` must fit `bytes_max`, and the node's total must also fit the node's own limit. `own_bytes`
        is what the request holds already.
        """
        is_above = held_bytes + count > bytes_max or self.held_bytes + count > self.bytes_max
        if is_above and not self._passes_alone(count, own_bytes):
            raise ApiError(429, THROTTLED, _above_limit(held_bytes, bytes_max))

    def _passes_alone(self, count: int, own_bytes: int) -> bool:
        """Whether a request may exceed a shrunk limit. Others may hold an eighth of it, as a node is seldom idle."""
        return 8 * (self.held_bytes - own_bytes) <= self.bytes_max and self.held_bytes + count <= self._alone_bytes_max

    def reserve(self, count: int) -> None:
        """Count the bytes of records that another broker has sent. Raises RefusedError if they exceed the limit."""
        if self.held_bytes + count > self.bytes_max and not self._passes_alone(count, 0):
            raise RefusedError(ErrorCode.THROTTLING_QUOTA_EXCEEDED, _above_limit(self.held_bytes, self.bytes_max))
        self.held_bytes += count

    def change(self, count: int) -> None:
        """Add `count` bytes without checking the limit. A negative `count` releases bytes."""
        self.held_bytes += count

    def change_answers(self, count: int) -> None:
        """Add `count` bytes of answers, or release bytes if it is negative.

        The limit is not checked, because these bytes are in memory already.
        """
        self.held_bytes += count
        self.answer_bytes += count
        assert 0 <= self.answer_bytes <= self.held_bytes, (self.answer_bytes, self.held_bytes)


def _above_limit(held_bytes: int, bytes_max: int) -> str:
    return f"this node holds {held_bytes} bytes of requests in flight, and the limit is {bytes_max}: retry soon"


class RequestBytes:
    """The bytes in flight of one request. Every change is also applied to the node's `InFlightBytes`."""

    __slots__ = ("_account", "answer_bytes", "body_bytes")

    def __init__(self, account: InFlightBytes) -> None:
        self._account = account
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
        account.check(count, account.held_bytes, account.bytes_max, self.body_bytes + self.answer_bytes)
        account.held_bytes += count
        self.body_bytes += count

    def set_body(self, total: int) -> None:
        """Set the counted size of the body to `total`. Raises ApiError (429) if a growth exceeds the node's limit."""
        if total > self.body_bytes:
            self.reserve_body(total - self.body_bytes)
        else:
            self._account.held_bytes -= self.body_bytes - total
            self.body_bytes = total

    def change_body(self, count: int) -> None:
        """Count bytes of the body that are in memory already, without a check. A negative `count` releases bytes."""
        self._account.held_bytes += count
        self.body_bytes += count

    def reserve_answer(self, count: int) -> None:
        """Count `count` more bytes of the answer. Raises ApiError (429) if they exceed a limit."""
        account = self._account
        account.check(count, account.answer_bytes, account.answer_bytes_max, self.body_bytes + self.answer_bytes)
        account.held_bytes += count
        account.answer_bytes += count
        self.answer_bytes += count

    def set_answer(self, total: int) -> None:
        """Set the counted size of the answer to `total`, without checking a limit."""
        self._account.change_answers(total - self.answer_bytes)
        self.answer_bytes = total

    def release(self) -> None:
        self._account.held_bytes -= self.body_bytes
        self.body_bytes = 0
        if self.answer_bytes:
            self.set_answer(0)


_current: Final[ContextVar[RequestBytes]] = ContextVar("held")


def count_request_bytes(account: InFlightBytes) -> RequestBytes:
    """Start a new count of bytes for the current task's request, which `request_bytes` returns from then on."""
    held = RequestBytes(account)
    _current.set(held)
    return held


def request_bytes() -> RequestBytes:
    return _current.get()
