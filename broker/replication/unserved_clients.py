"""Notices when this node has failed its clients for a minute, so that health does not say "All well" (H2).

Health names the causes that it knows, such as a node that is down. This module catches the remaining cases, because it
looks at what clients get, whatever the cause. Only failures are noted, so a request that succeeds costs nothing. A
client's own mistakes, such as asking the wrong broker, are never noted. The module is pure.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

UNSERVED_MS: Final = 60_000
RETRY_GAP_MS: Final = 10_000
"""A series of refusals counts as over after this long without another refusal.

A client that is still waiting would have tried again within a second or two.
"""


@dataclass(slots=True)
class _Failure:
    reason: str
    first_ms: float
    last_ms: float
    is_ongoing: Callable[[], bool] | None = None

    def lasts_until(self, now_ms: float) -> bool:
        return now_ms - self.last_ms <= RETRY_GAP_MS if self.is_ongoing is None else self.is_ongoing()


class UnservedClients:
    """Collects a node's ongoing failures to serve clients, for each subject: a partition or a coordinator's topic."""

    def __init__(self) -> None:
        self._refusals: dict[str, _Failure] = {}
        self._stalls: dict[str, _Failure] = {}

    def on_refusal(self, subject: str, reason: str, *, now_ms: float) -> None:
        """Note that a client has got a retriable error for this subject."""
        failure = self._refusals.get(subject)
        if failure is not None and failure.lasts_until(now_ms):
            failure.reason = reason
            failure.last_ms = now_ms
        else:
            self._refusals[subject] = _Failure(reason, now_ms, now_ms)

    def on_stall(self, subject: str, reason: str, is_ongoing: Callable[[], bool], *, since_ms: float) -> None:
        """Note work that a client has waited for without success.

        The failure lasts for as long as `is_ongoing` is true. The callback is needed because a client waits for half a
        minute before it asks again. So the client's attempts say little about whether the trouble is over.
        """
        failure = self._stalls.get(subject)
        if failure is None or not failure.lasts_until(since_ms):
            self._stalls[subject] = _Failure(reason, since_ms, since_ms, is_ongoing)

    def reasons(self, now_ms: float) -> list[str]:
        """Return the reasons of the failures that have lasted for `UNSERVED_MS`, and forget those that are over."""
        if not self._refusals and not self._stalls:
            return []
        self._refusals = {subject: run for subject, run in self._refusals.items() if run.lasts_until(now_ms)}
        self._stalls = {subject: stall for subject, stall in self._stalls.items() if stall.lasts_until(now_ms)}
        return [
            *(stall.reason for stall in self._stalls.values() if now_ms - stall.first_ms >= UNSERVED_MS),
            *(run.reason for run in self._refusals.values() if run.last_ms - run.first_ms >= UNSERVED_MS),
        ]
