"""Tracks the HTTP workers that a leader has seen in one partition, so that operators can list them.

HTTP workers have no session and are not members of the group. This module is pure, and nothing in it is stored: a new
leader learns of a worker from the worker's next acquire or renewal.
"""

from collections import Counter
from collections.abc import Iterable
from typing import Final

from broker.groups.share.state import HTTP_IDLE_MS
from broker.shares.calls import HttpWorker, WorkerName
from broker.shares.offset_runs import Lock

WORKERS_MAX: Final = 200


class HttpWorkers:
    def __init__(self) -> None:
        self._seen_ms: dict[WorkerName, float] = {}
        self._holders: dict[tuple[int, int], WorkerName] = {}
        """The worker that holds each lock, by the lock's epoch and number. Ended locks stay until `forget_ended`."""

    def note(self, worker: WorkerName | None, now_ms: float, lock_id: tuple[int, int] | None = None) -> None:
        """Note a request of a worker, which may have taken or renewed a lock."""
        if worker is not None and (worker in self._seen_ms or len(self._seen_ms) < WORKERS_MAX):
            self._seen_ms[worker] = now_ms
            if lock_id is not None:
                self._holders[lock_id] = worker

    def holder_text(self, lock: Lock | None) -> str | None:
        """Return the name of the HTTP worker or the id of the member that has this lock, or None if it is not known."""
        if lock is None or lock.member_id is not None:
            return None if lock is None else lock.member_id
        if (worker := self._holders.get((lock.epoch, lock.number))) is None:
            return None
        host, agent = worker
        return f"{agent} at {host}" if agent else host

    def forget_ended(
        self, locks: Iterable[tuple[tuple[int, int], range]], last_locks: Iterable[Lock], now_ms: float
    ) -> list[HttpWorker]:
        """Return the workers that hold one of the `locks` or have asked for records recently, and forget all others.

        The holders of `last_locks` are remembered too, because dead letters that are not written yet will name them.
        """
        holders = {lock[:2]: self._holders[lock[:2]] for lock in last_locks if lock[:2] in self._holders}
        acquired = Counter[WorkerName]()
        if self._holders:
            for lock_id, offsets in locks:
                if (worker := self._holders.get(lock_id)) is not None:
                    holders[lock_id] = worker
                    acquired[worker] += len(offsets)
        self._holders = holders
        self._seen_ms = {
            worker: seen_ms
            for worker, seen_ms in self._seen_ms.items()
            if worker in acquired or now_ms - seen_ms < HTTP_IDLE_MS
        }
        return [HttpWorker(worker, acquired[worker], int(now_ms - at_ms)) for worker, at_ms in self._seen_ms.items()]
