"""Keeps a broker that drops out again and again from rejoining the in-sync replicas at once (pure, L1).

When an in-sync follower falls silent, writes wait for seconds until a timeout removes it. A broker whose link comes
and goes would cause that pause at each flap. So from its second drop-out on, it must stay for a while before it is in
sync again. Each absence starts that wait again, and each drop-out after a completed wait doubles it. The broker fetches
meanwhile, so it can join as soon as a partition needs it as a second copy or for `min.insync.replicas` (`leader.py`).

Only an absence that made writes wait is a drop-out. A planned stop is none, and neither is a crash that the controller
notices at once (S24), or the silence of an overloaded broker whose partitions are idle. Keeping such a broker out would
cost a copy, and spare the writers nothing.

Each broker keeps its own count, for all partitions that it leads.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

from metadata.broker_reports import ClusterTroubles
from metadata.delta import Delta
from metadata.image import Broker, Image

FIRST_WAIT_MS: Final = 10_000
SAME_ABSENCE_MS: Final = 2_000
"""A removal this soon after a broker's return belongs to its previous absence, because the timeouts take longer."""
QUIET_MS: Final = 300_000
"""A broker's drop-outs are forgotten when the last one is this much longer ago than its wait."""


@dataclass(slots=True)
class _DropOut:
    at_ms: float
    wait_ms: int
    returned_ms: float | None = None


class RejoinWaits:
    """Decides which followers the leaders on the broker `broker_id` hold back. `now_ms` is a monotonic clock."""

    def __init__(self, broker_id: int, wait_ms_max: int, now_ms: Callable[[], float]) -> None:
        self._broker_id = broker_id
        self._wait_ms_max = wait_ms_max
        self._now_ms = now_ms
        self._brokers: Mapping[int, Broker] = {}
        self._last: dict[int, _DropOut] = {}
        self.silent_ids: set[int] = set()
        """The brokers that are fenced because their heartbeats have stopped."""
        self._blocked_ids: list[int] = []
        """The brokers that report that they get no records from this broker (L7). Their fetches may still arrive."""

    def on_image_change(self, image: Image, delta: Delta) -> None:
        """Note the brokers that were fenced for their silence, and begin the waits of the brokers that are back."""
        earlier, self._brokers = self._brokers, image.brokers
        for broker_id in delta.changed_brokers:
            before = earlier.get(broker_id)
            broker = image.brokers.get(broker_id)
            self.silent_ids.discard(broker_id)
            if before is None or broker is None or _has_stopped_in_order(before, broker):
                self._last.pop(broker_id, None)
            elif broker.in_service and not before.in_service:
                self._on_return(broker_id)
            elif _was_silent(before, broker):
                self.silent_ids.add(broker_id)
                if self._is_waiting(broker_id):
                    self._last[broker_id] = _DropOut(self._now_ms(), self._last[broker_id].wait_ms)

    def on_troubles(self, troubles: ClusterTroubles) -> None:
        if troubles.unreached_ports or self._blocked_ids:
            ports = (port for port in troubles.unreached_ports or () if not port.spares_fetches)
            self._blocked_ids = [port.broker_id for port in ports if port.owner_id == self._broker_id]

    def on_drop_out(self, broker_id: int) -> None:
        """Count that writes have waited until a timeout removed the broker. One absence counts only once."""
        last = self._recent(broker_id)
        now_ms = self._now_ms()
        wait_ms = 0 if last is None else last.wait_ms
        if last and last.returned_ms is not None and now_ms >= last.returned_ms + max(wait_ms, SAME_ABSENCE_MS):
            wait_ms = min(max(FIRST_WAIT_MS, 2 * wait_ms), self._wait_ms_max)
        self._last[broker_id] = _DropOut(now_ms, wait_ms)

    def on_fetch(self, broker_id: int) -> bool:
        """Note a fetch of a follower that is not in sync, and return whether to hold it back."""
        if broker_id in self._blocked_ids:
            return True
        if (broker := self._brokers.get(broker_id)) is not None and broker.in_service:
            self._on_return(broker_id)
        return self._is_waiting(broker_id)

    def waiting_ids(self) -> tuple[int, ...]:
        """Return the brokers that are back, and whose wait is not over."""
        returned_ids = [broker_id for broker_id, last in self._last.items() if last.returned_ms is not None]
        return tuple(filter(self._is_waiting, sorted(returned_ids)))

    def _is_waiting(self, broker_id: int) -> bool:
        last = self._recent(broker_id)
        if last is None or not last.wait_ms:
            return False
        return last.returned_ms is None or self._now_ms() < last.returned_ms + last.wait_ms

    def _on_return(self, broker_id: int) -> None:
        if (last := self._recent(broker_id)) is not None and last.returned_ms is None:
            last.returned_ms = self._now_ms()

    def _recent(self, broker_id: int) -> _DropOut | None:
        last = self._last.get(broker_id)
        return last if last is not None and self._now_ms() < last.at_ms + last.wait_ms + QUIET_MS else None


def _has_stopped_in_order(before: Broker, broker: Broker) -> bool:
    return broker.in_controlled_shutdown or (broker.epoch != before.epoch and broker.clean_shutdown)


def _was_silent(before: Broker, broker: Broker) -> bool:
    return before.in_service and broker.fenced and broker.epoch == before.epoch and not broker.is_fenced_early
