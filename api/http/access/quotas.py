"""Quotas of HTTP clients: a client above one gets 429 until the time in `Retry-After` is over.

A client is its user, and the client id that it may name in `Client-Id`. Writes count with their bodies, reads with
their answers before compression, searches with the stored bytes that they read. A request counts at the node that got
it from the client, not at those that it is forwarded to. A stream of records is not refused but read more slowly.
"""

from __future__ import annotations

import asyncio
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import TYPE_CHECKING, Final

from aiohttp import web

from api.http.protocol.errors import Outcome, from_refusal
from broker.access.quota_usage import AboveQuotaError, quota_client
from metadata.access.client_quotas import QuotaKey

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

    from broker.access.identity import Identity
    from broker.access.quota_usage import QuotaUsage

    Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]

CLIENT_ID: Final = "Client-Id"
WRITES: Final = QuotaKey.PRODUCER_BYTE_RATE
READS: Final = QuotaKey.CONSUMER_BYTE_RATE


class ClientQuota:
    """The quotas that one request uses."""

    __slots__ = ("_client", "_counted_bytes", "_usage")

    def __init__(self, usage: QuotaUsage, identity: Identity, request: web.Request) -> None:
        self._usage = usage
        self._client = quota_client(identity, request.headers.get(CLIENT_ID))
        self._counted_bytes = 0

    async def answer_write(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        try:
            self._usage.check(WRITES, self._client)
        except AboveQuotaError as error:
            raise from_refusal(error, outcome=Outcome.NOT_WRITTEN) from None
        self._count_body(request.content_length or 0)
        try:
            return await handler(request)
        finally:
            self._count_body(request.content.total_bytes)  # of chunked bodies, whose length was not announced

    async def answer_read(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        self._usage.check(READS, self._client)
        answer = await handler(request)
        if isinstance(answer, web.Response) and isinstance(answer.body, bytes):
            self._usage.charge(READS, self._client, len(answer.body))
        return answer

    def charge_read(self, size_bytes: int) -> int:
        """Count what a stream has sent or searched; returns for how many ms its client must wait for more."""
        if not self._usage.is_active:
            return 0
        return self._usage.charge(READS, self._client, size_bytes)

    def bound_read(self, size_bytes: int) -> int:
        """Limit one read of a stream to the quota's burst, since the quota would forget a larger excess too soon."""
        return min(size_bytes, self._usage.burst(READS, self._client)) if self._usage.is_active else size_bytes

    async def pace(self, request: web.Request) -> None:
        """Count what has arrived of a stream, and wait until its client is within its limit or sends no more."""
        if wait_ms := self._count_body(request.content.total_bytes):
            with suppress(TimeoutError):
                async with asyncio.timeout(wait_ms / 1000):
                    await request.content.wait_eof()

    @contextmanager
    def changing_partitions(self, count: int) -> Iterator[None]:
        with self._usage.changing_partitions(self._client, count):
            yield

    def _count_body(self, total_bytes: int) -> int:
        new_bytes = max(total_bytes - self._counted_bytes, 0)
        self._counted_bytes += new_bytes
        return self._usage.charge(WRITES, self._client, new_bytes)


_QUOTA: Final[ContextVar[ClientQuota | None]] = ContextVar("quota", default=None)


async def answer_within_quota(
    request: web.Request, handler: Handler, quota: ClientQuota, key: QuotaKey | None
) -> web.StreamResponse:
    """Run the handler of a route that uses up `key`, unless the client is above its limit."""
    _QUOTA.set(quota)
    if key is WRITES:
        return await quota.answer_write(request, handler)
    if key is READS:
        return await quota.answer_read(request, handler)
    return await handler(request)


async def pace_stream(request: web.Request) -> None:
    """Wait before more of a stream is read, if its client is above its limit."""
    if (quota := _QUOTA.get()) is not None:
        await quota.pace(request)


@contextmanager
def changing_partitions(count: int) -> Iterator[None]:
    """Count partitions while the current request creates or deletes them; refuses a client above its limit."""
    quota = _QUOTA.get()
    if quota is None:
        yield
        return
    with quota.changing_partitions(count):
        yield
