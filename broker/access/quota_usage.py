"""Measures how much of their quotas clients use on this node, and says how long a client above a quota must wait.

All listeners ask here. Each node measures for itself, as in Kafka, so a client may use its whole limit at every node.
If the cluster has no quota, `is_active` is False and listeners can skip all other calls.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, Protocol

from broker.access.identity import Identity
from broker.clock import Clock
from metadata.access.acls import MAX_NAME_CHARACTERS
from metadata.access.client_quotas import QuotaKey
from metadata.access.quota_rules import Limit, QuotaClient, QuotaRules
from metadata.access.rate_windows import MS, Measure, TokenBucket, WindowedRate
from metadata.delta import Delta
from metadata.image import Image
from metadata.integers import MAX_INT32
from wire.errors import ErrorCode, RefusedError

REMEMBERED_MAX: Final = 10_000
"""The most usage measures, and the most cached limits of clients, that a node keeps. A measure takes up to 2 KiB."""
BRIEF: Final = frozenset((QuotaKey.REQUEST_PERCENTAGE, QuotaKey.CONNECTION_CREATION_RATE))
"""A client that exceeds one of these quotas waits for at most one window at a time, as in Kafka."""


class Windows(Protocol):
    """The settings for the time over which usage is measured: a number of windows, and the length of each window."""

    @property
    def windows(self) -> int: ...
    @property
    def window_s(self) -> int: ...
    @property
    def controller_windows(self) -> int:
        """The number of windows for the quota `controller_mutation_rate`, which has its own settings."""

    @property
    def controller_window_s(self) -> int: ...


class AboveQuotaError(RefusedError):
    """The client is above a quota, and should try again after `wait_ms`."""

    def __init__(self, message: str, wait_ms: int) -> None:
        super().__init__(ErrorCode.THROTTLING_QUOTA_EXCEEDED, message)
        self.wait_ms = wait_ms


def quota_client(identity: Identity, client_id: str | None) -> QuotaClient:
    """Return the user name and client id by which quotas are looked up. A missing client id counts as empty."""
    return QuotaClient(identity.principal.partition(":")[2], (client_id or "")[:MAX_NAME_CHARACTERS])


class QuotaUsage:
    def __init__(self, settings: Windows, clock: Clock) -> None:
        self.is_active = False
        """Whether the cluster has any quota."""
        self.changes = 0
        """How often the quotas have changed. A cached result of `has_limit` is valid until the next change."""
        self._settings = settings
        self._clock = clock
        self._rules = QuotaRules({})
        self._limits: dict[tuple[QuotaKey, QuotaClient], Limit | None] = {}
        self._measures: dict[tuple[QuotaKey, str | None, str | None], Measure] = {}
        self._waiting: dict[Callable[[], None], None] = {}

    def on_image_change(self, image: Image, _: Delta) -> None:
        """Apply changed quotas at once, and end the waits that the former quotas have caused."""
        quotas = image.access.quotas
        if quotas is self._rules.quotas or quotas == self._rules.quotas:
            return
        self._rules = QuotaRules(quotas)
        self.is_active = bool(quotas)
        self.changes += 1
        self._limits.clear()
        for end_wait in list(self._waiting):
            end_wait()

    def until_change(self, end_wait: Callable[[], None]) -> Callable[[], None]:
        """Register `end_wait` to be called at each change of the quotas. Return a function that unregisters it."""
        self._waiting[end_wait] = None
        return lambda: self._waiting.pop(end_wait, None)

    # -- clients ----------------------------------------------------------------------------------------------------

    def has_limit(self, key: QuotaKey, client: QuotaClient) -> bool:
        return self._limit(key, client) is not None

    def charge(self, key: QuotaKey, client: QuotaClient, amount: float) -> int:
        """Add `amount` to a client's usage, and return how many ms the client must wait before it may use more."""
        limit = self._limit(key, client)
        return 0 if limit is None else self._charge(key, limit, amount)

    def excess_ms(self, key: QuotaKey, client: QuotaClient) -> int:
        """Return how many ms a client must wait because of its past usage; 0 if it is not above its limit."""
        limit = self._limit(key, client)
        return 0 if limit is None else self._wait_ms(key, limit, self._measure(key, limit))

    def check(self, key: QuotaKey, client: QuotaClient) -> None:
        """Raise AboveQuotaError if the client must wait."""
        if wait_ms := self.excess_ms(key, client):
            raise AboveQuotaError(f"you are above your quota {key}: try again in {wait_ms} ms", wait_ms)

    def burst(self, key: QuotaKey, client: QuotaClient) -> int:
        """Return the largest amount that a client without recent usage can use at once and not have to wait."""
        limit = self._limit(key, client)
        if limit is None:
            return MAX_INT32
        whole_windows_s = (self._settings.windows - 1) * self._settings.window_s
        return max(1, min(int(limit.per_second * whole_windows_s), MAX_INT32))

    @contextmanager
    def changing_partitions(self, client: QuotaClient, count: int, *, refuses: bool = True) -> Iterator[None]:
        """Charge a client for the `count` partitions that it creates or deletes in the `with` block.

        The charge is taken back if the block raises RefusedError. With `refuses`, this raises AboveQuotaError before
        the block if the client is above its limit already (KIP-599).
        """
        key = QuotaKey.CONTROLLER_MUTATION_RATE
        if refuses:
            self.check(key, client)
        self.charge(key, client, count)
        try:
            yield
        except RefusedError:
            self.charge(key, client, -count)
            raise

    def charge_connection(self, address: str) -> int:
        """Count a new connection and return 0, if the address is within its rate of connections.

        Otherwise return how many ms the address must wait. The connection is not counted then.
        """
        key = QuotaKey.CONNECTION_CREATION_RATE
        per_second = self._rules.connection_limit(address)
        if per_second is None:
            return 0
        limit = Limit(per_second, address, None)
        if wait_ms := self._charge(key, limit, 1):
            self._charge(key, limit, -1)
        return wait_ms

    # -- measures ---------------------------------------------------------------------------------------------------

    def _limit(self, key: QuotaKey, client: QuotaClient) -> Limit | None:
        if key not in self._rules.keys:
            return None
        try:
            return self._limits[key, client]
        except KeyError:
            if len(self._limits) >= REMEMBERED_MAX:
                self._limits.clear()
            limit = self._limits[key, client] = self._rules.limit(key, client)
            return limit

    def _charge(self, key: QuotaKey, limit: Limit, amount: float) -> int:
        measure = self._measure(key, limit)
        measure.record(amount, limit.per_second, self._now_ms())
        return self._wait_ms(key, limit, measure)

    def _wait_ms(self, key: QuotaKey, limit: Limit, measure: Measure) -> int:
        longest_ms = self._settings.window_s * MS if key in BRIEF else MAX_INT32
        return min(measure.wait_ms(limit.per_second, self._now_ms()), longest_ms)

    def _measure(self, key: QuotaKey, limit: Limit) -> Measure:
        name = (key, limit.user, limit.client_id)
        measure = self._measures.get(name)
        if measure is None:
            if len(self._measures) >= REMEMBERED_MAX:
                self._forget_some()
            settings = self._settings
            if key is QuotaKey.CONTROLLER_MUTATION_RATE:
                measure = TokenBucket(settings.controller_windows, settings.controller_window_s * MS)
            else:
                measure = WindowedRate(settings.windows, settings.window_s * MS)
            self._measures[name] = measure
        return measure

    def _forget_some(self) -> None:
        """Drop the measures without recent use, and then the oldest until a tenth of `REMEMBERED_MAX` is free."""
        now_ms = self._now_ms()
        kept = {name: measure for name, measure in self._measures.items() if not measure.equals_new(now_ms)}
        too_many = max(len(kept) - REMEMBERED_MAX * 9 // 10, 0)
        self._measures = dict(list(kept.items())[too_many:])

    def _now_ms(self) -> int:
        return int(self._clock.monotonic_ms())
