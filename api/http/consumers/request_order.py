"""Puts the numbered requests of one consumer instance in order, however often and however late they arrive (P3).

A client sends one request at a time, each with a higher `sequence`. So a request with a lower number than the highest
is one that the client has given up, and must not take effect any more.

A number succeeds only once. Two copies of a poll could return different records, and the client could not say which
answer it has got. A number whose request has failed may be tried again, which nodes and proxies do by themselves.
"""

from __future__ import annotations

import asyncio
import secrets
from typing import TYPE_CHECKING, Annotated, Final, TypeVar

from msgspec import Meta

from api.http.protocol.errors import ApiError, bad_request
from api.http.protocol.group_errors import OLD_REQUEST
from api.http.protocol.query import Query

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from broker.groups.offsets import TopicPartition

T = TypeVar("T")

RANDOM_BYTES: Final = 8


class IncarnationQuery(Query):
    incarnation: str | None = None
    """With `numbered.requests`: the value from the response to the instance's creation or last `resume`."""


class NumberedQuery(IncarnationQuery):
    sequence: Annotated[int, Meta(ge=1)] | None = None
    """With `numbered.requests`: this request's number, which must be higher than all earlier ones."""
    received: int | None = None
    """With `numbered.requests`: the `sequence` of the last request whose successful response has arrived, or 0."""


def numbers_in(query: NumberedQuery) -> tuple[str, int, int]:
    """Return the request's incarnation, sequence and received number. Raise 400 unless it has all, and they fit."""
    if query.incarnation is None or query.sequence is None or query.received is None:
        raise bad_request("a request to an instance with numbered.requests needs incarnation, sequence and received")
    if query.received >= query.sequence:
        raise bad_request("received must be below sequence, because it is the number of an earlier request")
    return query.incarnation, query.sequence, query.received


def origin_of(incarnation: str) -> str:
    """Return the part of an incarnation that stays the same when the instance is resumed."""
    return incarnation.partition("-")[0]


class RequestOrder:
    """Runs an instance's numbered requests one at a time, and has a poll undone whose answer was lost."""

    def __init__(
        self, origin: str | None, *, take_back: Callable[[TopicPartition, int, int], None], wake: Callable[[], None]
    ) -> None:
        """`origin` is None unless the instance is being resumed. `wake` must make a waiting poll check `is_overtaken`.

        `take_back` is called for each partition of a lost answer, with the positions before and after that poll.
        """
        self.origin = origin or secrets.token_hex(RANDOM_BYTES)
        self.incarnation = f"{self.origin}-{secrets.token_hex(RANDOM_BYTES)}"
        """Distinguishes this instance from others of its name.

        A late copy of a creation or of `resume` can make such an instance, with outdated positions. Its client never
        learns the incarnation, and so can't read from it by mistake.
        """
        self.delivered: dict[TopicPartition, tuple[int, int]] = {}
        """The positions before and after the last poll, until the next request says whether its answer has arrived."""
        self._highest = self._running = self._succeeded = 0
        self._lock = asyncio.Lock()
        self._take_back = take_back
        self._wake = wake

    @property
    def is_overtaken(self) -> bool:
        """Whether the client has given up the running request, so that a poll must not keep the next one waiting."""
        return self._running < self._highest

    def check_new(self, sequence: int) -> None:
        """Raise 409 if a request with this number has succeeded, or a request with a higher number has arrived."""
        if sequence < self._highest or sequence == self._succeeded:
            message = f"sequence {sequence} is used up: retry with a sequence above {self._highest}"
            raise ApiError(409, OLD_REQUEST, message)

    async def run(self, sequence: int, received: int, work: Callable[[], Awaitable[T]]) -> T:
        """Call `work` when the earlier requests have ended, and return its result. Raises as `check_new` does."""
        self.check_new(sequence)
        self._highest = sequence
        if self._lock.locked():
            self._wake()
        async with self._lock:
            self.check_new(sequence)
            self._running = sequence
            if received != self._succeeded:
                for partition, (before, after) in self.delivered.items():
                    self._take_back(partition, before, after)
            self.delivered = {}
            result = await work()
            self._succeeded = sequence
            return result
