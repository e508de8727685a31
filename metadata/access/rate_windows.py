"""Measures what a client uses, as Kafka does, and says how long the client must wait to be within its limit again.

The module is pure: times are arguments, in milliseconds of a clock that does not go back. The owner of a measure can
drop it once `equals_new` is true.
"""

from typing import Final, Protocol

from metadata.integers import MAX_INT64

MS: Final = 1000


def _whole_ms(wait_ms: float) -> int:
    """Round a wait to whole milliseconds, and cap it, because a limit close to 0 can make the wait infinite."""
    return int(min(wait_ms, MAX_INT64) + 0.5)


class Measure(Protocol):
    """The interface of `WindowedRate` and `TokenBucket`, which measure a client's use against a limit."""

    def record(self, amount: float, limit: float, now_ms: int) -> None:
        """Count an amount as used. A negative amount takes back what was counted before."""

    def wait_ms(self, limit: float, now_ms: int) -> int:
        """Return how long the client must use nothing to be within `limit` per second again, or 0 if it is within."""

    def equals_new(self, now_ms: int) -> bool:
        """Whether all recorded use has expired, so that a new measure would behave the same."""


class WindowedRate:
    """Measures bytes, time or connections per second over the last windows, as Kafka's `Rate` and `QuotaUtils` do.

    It keeps one sample for each of the `windows`, and one more that overlaps with the oldest window. Time that no
    sample covers counts as windows without any use, so that a client's first requests do not look like a high rate.
    """

    __slots__ = ("_current", "_earlier_amount", "_samples", "_start_ms", "_summed_until_ms", "_window_ms", "_windows")

    def __init__(self, windows: int, window_ms: int) -> None:
        self._windows = windows
        self._window_ms = window_ms
        self._samples: list[_Sample] = []
        self._current = 0
        self._earlier_amount = 0.0
        """The sum of all samples except the current one."""
        self._start_ms = 0
        """When the oldest sample began."""
        self._summed_until_ms: int | None = None
        """Until when these two are valid, because no sample can expire earlier. None after a new sample has begun."""

    def record(self, amount: float, limit: float, now_ms: int) -> None:  # noqa: ARG002 - as `Measure`
        sample = self._samples[self._current] if self._samples else self._next_sample(now_ms)
        if now_ms - sample.start_ms >= self._window_ms:
            sample = self._next_sample(now_ms)
        sample.amount += amount
        sample.last_ms = now_ms

    def wait_ms(self, limit: float, now_ms: int) -> int:
        """Return the wait by Kafka's formula, (rate - limit) / limit * measured time, or 0 within the limit."""
        if not self._samples:
            return 0
        if self._summed_until_ms is None or now_ms >= self._summed_until_ms:
            self._sum_samples(now_ms)
        measured_ms = self._measured_ms(now_ms)
        rate = (self._earlier_amount + self._samples[self._current].amount) / (measured_ms / MS)
        return 0 if rate <= limit else _whole_ms((rate - limit) / limit * measured_ms)

    def equals_new(self, now_ms: int) -> bool:
        return all(now_ms - sample.last_ms >= self._windows * self._window_ms for sample in self._samples)

    def _next_sample(self, now_ms: int) -> "_Sample":
        self._summed_until_ms = None
        if not self._samples:
            self._samples.append(_Sample(now_ms))
            return self._samples[0]
        self._current = (self._current + 1) % (self._windows + 1)
        if self._current == len(self._samples):
            self._samples.append(_Sample(now_ms))
        else:
            self._samples[self._current].reset(now_ms)
        return self._samples[self._current]

    def _sum_samples(self, now_ms: int) -> None:
        """Reset the samples that have expired, and sum up the others, so that not every request has to."""
        lifetime_ms = self._windows * self._window_ms
        for sample in self._samples:
            if now_ms - sample.last_ms >= lifetime_ms:
                sample.reset(now_ms)
        current = self._samples[self._current]
        self._earlier_amount = sum(sample.amount for sample in self._samples if sample is not current)
        self._start_ms = min(sample.start_ms for sample in self._samples)
        self._summed_until_ms = min(sample.last_ms for sample in self._samples) + lifetime_ms

    def _measured_ms(self, now_ms: int) -> int:
        """Return the time by which the samples' sum is to be divided."""
        elapsed_ms = now_ms - self._start_ms
        missing = max(self._windows - 1 - elapsed_ms // self._window_ms, 0)
        return max(elapsed_ms + missing * self._window_ms, 1)


class _Sample:
    __slots__ = ("amount", "last_ms", "start_ms")

    def __init__(self, now_ms: int) -> None:
        self.reset(now_ms)

    def reset(self, now_ms: int) -> None:
        self.amount = 0.0
        self.start_ms = self.last_ms = now_ms


class TokenBucket:
    """Limits the rate of changes of partitions with a token bucket (KIP-599).

    Tokens refill at the rate of the limit, up to the amount that all windows together allow. After a burst, a client
    waits only until the tokens that it has overdrawn are refilled, which is not so with `WindowedRate`.
    """

    __slots__ = ("_burst_s", "_limit", "_tokens", "_updated_ms")

    def __init__(self, windows: int, window_ms: int) -> None:
        self._burst_s = windows * window_ms / MS
        self._limit = self._tokens = 0.0
        self._updated_ms: int | None = None

    def record(self, amount: float, limit: float, now_ms: int) -> None:
        self._refill(limit, now_ms)
        self._tokens = min(self._burst_s * limit, self._tokens - amount)

    def wait_ms(self, limit: float, now_ms: int) -> int:
        self._refill(limit, now_ms)
        return 0 if self._tokens >= 0 else _whole_ms(-self._tokens / limit * MS)

    def equals_new(self, now_ms: int) -> bool:
        if self._updated_ms is None:
            return True
        self._refill(self._limit, now_ms)
        return self._tokens >= self._burst_s * self._limit

    def _refill(self, limit: float, now_ms: int) -> None:
        full = self._burst_s * limit
        if self._updated_ms is None:
            self._tokens = full
        else:
            self._tokens = min(full, self._tokens + limit * (now_ms - self._updated_ms) / MS)
        self._limit = limit
        self._updated_ms = now_ms
