"""Slows down a connection whose client is above a quota (KIP-219).

Answers are not delayed, but say how long the client must wait. The connection is not read for that time, although the
requests that have already arrived are handled. Any change of the quotas ends all waits. The nodes of the cluster are
never slowed down.

The fast paths prepare responses that can't announce a wait. So bytes are charged before the response is made, and a
client leaves those paths only while it must wait. The time of a request is known only afterwards, so a client with a
quota of time never takes them.
"""

import asyncio
import math
from collections.abc import Callable
from time import perf_counter
from typing import Final, TypeVar

from msgspec import Struct, structs

from broker.access.identity import Identity
from broker.access.quota_usage import QuotaUsage, quota_client
from metadata.access.client_quotas import QuotaKey
from metadata.access.quota_rules import QuotaClient
from wire.schema import Message

PERCENT: Final = 100
THROTTLE_TIME: Final = "throttle_time_ms"

T = TypeVar("T")


class ClientLimits(Struct, frozen=True):
    """A client, and the kinds of quotas that apply to it."""

    client: QuotaClient
    limits_writes: bool = False
    limits_reads: bool = False
    limits_time: bool = False


UNLIMITED: Final = ClientLimits(QuotaClient("", ""))


class Throttle:
    """Charges the requests of one connection to its client's quotas, and tracks how long the client must wait."""

    __slots__ = (
        "_forget", "_limits", "_limits_key", "_loop", "_on_change", "_timer", "_until_s", "is_exempt", "is_on", "usage",
    )  # fmt: skip

    def __init__(self, usage: QuotaUsage, on_change: Callable[[], None]) -> None:
        """`on_change` is called soon after a wait has begun or ended, so that reading can stop or resume."""
        self.usage = usage
        self.is_on = False
        """Whether the client must wait."""
        self.is_exempt = False
        """Whether no quota applies, because the connection belongs to a follower."""
        self._on_change = on_change
        self._loop = asyncio.get_running_loop()
        self._until_s = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._forget: Callable[[], None] | None = None
        self._limits = UNLIMITED
        self._limits_key: tuple[Identity, str | None, int] | None = None

    def limits_of(self, identity: Identity, client_id: str | None) -> ClientLimits:
        """Return which quotas apply to a request. The last result is cached, because a client keeps its id."""
        if self.is_exempt:
            return UNLIMITED
        key = (identity, client_id, self.usage.changes)
        if key != self._limits_key:
            self._limits_key = key
            self._limits = UNLIMITED if identity.is_node else self._look_up(quota_client(identity, client_id))
        return self._limits

    def _look_up(self, client: QuotaClient) -> ClientLimits:
        return ClientLimits(
            client,
            limits_writes=self.usage.has_limit(QuotaKey.PRODUCER_BYTE_RATE, client),
            limits_reads=self.usage.has_limit(QuotaKey.CONSUMER_BYTE_RATE, client),
            limits_time=self.usage.has_limit(QuotaKey.REQUEST_PERCENTAGE, client),
        )

    def charge_writes(self, identity: Identity, client_id: str | None, size_bytes: int) -> None:
        """Charge the bytes of Produce requests. If that puts the client above its quota, the client's wait begins."""
        limits = self.limits_of(identity, client_id)
        if limits.limits_writes:
            self.wait(self.usage.charge(QuotaKey.PRODUCER_BYTE_RATE, limits.client, size_bytes))

    def measure(self, client: QuotaClient, handle: Callable[[], T]) -> T:
        """Return `handle()`, and charge its time. If that puts the client above its quota, the client's wait begins."""
        began_s = perf_counter()
        answer = handle()
        if not self.is_exempt:  # a follower's first fetch makes its connection exempt
            took_s = perf_counter() - began_s
            self.wait(self.usage.charge(QuotaKey.REQUEST_PERCENTAGE, client, PERCENT * took_s))
        return answer

    def may_fetch(self, client: QuotaClient, size_bytes: int) -> bool:
        """Return whether the client may get `size_bytes` of records, and charge its quota if so.

        A client that is already above its quota must wait and then fetch the records again. Any other client gets them,
        even if they put it above the quota, so that a large batch can get through too.
        """
        key = QuotaKey.CONSUMER_BYTE_RATE
        if excess_ms := self.usage.excess_ms(key, client):
            self.wait(excess_ms)
            return False
        self.wait(self.usage.charge(key, client, size_bytes))
        return True

    def wait(self, wait_ms: int) -> None:
        """Make the client wait for `wait_ms` from this moment, unless it already has to wait longer."""
        if wait_ms <= 0:
            return
        until_s = self._loop.time() + wait_ms / 1000
        if self.is_on and until_s <= self._until_s:
            return
        self._until_s = until_s
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_at(until_s, self.end)
        if not self.is_on:
            self.is_on = True
            self._forget = self.usage.until_change(self.end)
            self._loop.call_soon(self._on_change)

    def announce(self, answer: Message) -> Message:
        """Return the answer with its `throttle_time_ms` set to the time that the client must still wait.

        Return the answer unchanged if the client need not wait, or if the answer has no such field.
        """
        if not self.is_on or THROTTLE_TIME not in answer.__struct_fields__:
            return answer
        left_ms = max(math.ceil((self._until_s - self._loop.time()) * 1000), 1)
        return structs.replace(answer, **{THROTTLE_TIME: left_ms})

    def end(self) -> None:
        """End the wait, if there is one."""
        if self.is_on:
            self.close()
            self._on_change()

    def close(self) -> None:
        """End the wait without calling `on_change`, and release the timer. A closed connection must call this."""
        self.is_on = False
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._forget is not None:
            self._forget()
            self._forget = None
