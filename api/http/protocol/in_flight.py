"""The limit on the bytes of requests and answers that a node holds at one time.

Refuses (429, Retry-After) what would exceed it: bodies before they are read, records before they are encoded. Answers
use at most half of it, and the fuller that half, the less one fetch returns; so clients that do not read their answers
cannot block writes, nor other readers. Invariant: a request releases its bytes when it ends, in every case; what its
client has not read by then counts for the connection (`listener.py`).
"""

from __future__ import annotations

from contextvars import ContextVar
from typing import Final

from api.http.protocol.errors import THROTTLED, ApiError
from wire.errors import ErrorCode, RefusedError

FETCH_BYTES_MIN: Final = 64 * 1024
"""One fetch may always return this much."""
FETCH_PARTS: Final = 8
"""One fetch may take this fraction of the free space."""


class InFlightBytes:
    __slots__ = ("answer_bytes", "answer_bytes_max", "bytes_max", "held_bytes")

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self.held_bytes = 0
        self.answer_bytes_max = bytes_max // 2
        self.answer_bytes = 0
        """The part of `held_bytes` that belongs to answers."""

    @property
    def fetch_bytes_max(self) -> int:
        """The most that the next fetch may return."""
        return max((self.answer_bytes_max - self.answer_bytes) // FETCH_PARTS, FETCH_BYTES_MIN)

    @property
    def is_pressed(self) -> bool:
        """Whether answers hold so much that clients which do not read theirs will soon block other readers."""
        return 4 * self.answer_bytes > 3 * self.answer_bytes_max

    def check(self, count: int, held_bytes: int, bytes_max: int) -> None:
        """Refuse `count` further bytes if they exceed `bytes_max` or the node's limit."""
        if held_bytes + count > bytes_max or self.held_bytes + count > self.bytes_max:
            raise ApiError(429, THROTTLED, _above_limit(held_bytes, bytes_max))

    def reserve(self, count: int) -> None:
        """Count the records of another broker's call; refuses them above the limit."""
        if self.held_bytes + count > self.bytes_max:
            raise RefusedError(ErrorCode.THROTTLING_QUOTA_EXCEEDED, _above_limit(self.held_bytes, self.bytes_max))
        self.held_bytes += count

    def change(self, count: int) -> None:
        self.held_bytes += count

    def change_answers(self, count: int) -> None:
        """Count bytes of answers that exist already, so cannot be refused."""
        self.held_bytes += count
        self.answer_bytes += count
        assert 0 <= self.answer_bytes <= self.held_bytes, (self.answer_bytes, self.held_bytes)


def _above_limit(held_bytes: int, bytes_max: int) -> str:
    return f"this node holds {held_bytes} bytes of requests in flight, and the limit is {bytes_max}: try again soon"


class RequestBytes:
    __slots__ = ("_account", "answer_bytes", "body_bytes")

    def __init__(self, account: InFlightBytes) -> None:
        self._account = account
        self.body_bytes = 0
        self.answer_bytes = 0

    def separate(self) -> RequestBytes:
        """A count of its own, for a task that may end after its request; the task releases it."""
        return RequestBytes(self._account)

    def reserve_body(self, count: int) -> None:
        """Count bytes of the body before they are read; may refuse."""
        account = self._account
        account.check(count, account.held_bytes, account.bytes_max)
        account.held_bytes += count
        self.body_bytes += count

    def set_body(self, total: int) -> None:
        """Set the size of the body; may refuse growth."""
        if total > self.body_bytes:
            self.reserve_body(total - self.body_bytes)
        else:
            self._account.held_bytes -= self.body_bytes - total
            self.body_bytes = total

    def change_body(self, count: int) -> None:
        """Count bytes of the body that exist already, or release some."""
        self._account.held_bytes += count
        self.body_bytes += count

    def reserve_answer(self, count: int) -> None:
        """Count bytes that go into the answer; may refuse."""
        account = self._account
        account.check(count, account.answer_bytes, account.answer_bytes_max)
        account.held_bytes += count
        account.answer_bytes += count
        self.answer_bytes += count

    def set_answer(self, total: int) -> None:
        self._account.change_answers(total - self.answer_bytes)
        self.answer_bytes = total

    def release(self) -> None:
        self._account.held_bytes -= self.body_bytes
        self.body_bytes = 0
        if self.answer_bytes:
            self.set_answer(0)


_current: Final[ContextVar[RequestBytes]] = ContextVar("held")


def count_request_bytes(account: InFlightBytes) -> RequestBytes:
    """Start to count for the request that the current task answers."""
    held = RequestBytes(account)
    _current.set(held)
    return held


def request_bytes() -> RequestBytes:
    return _current.get()
