"""Has the cluster give back the jobs of acquires whose responses were lost, so that they keep their deliveries (Q7).

Only an acquire with a `request_id` needs this. The node has renewed its locks, and so takes its jobs for begun.
"""

from __future__ import annotations

import contextlib
import math
import os
from collections import deque
from typing import TYPE_CHECKING, Final

from kraft_log._clock import monotonic
from kraft_log._mutex import new_mutex
from kraft_log.core.queues.job_locks import ATTEMPT_S_MAX, PAUSE_S
from kraft_log.core.requests.session import CALLS
from kraft_log.core.runtimes.runtime import Background
from kraft_log.errors import KraftError, Refused

if TYPE_CHECKING:
    from kraft_log.api_types import AcknowledgeRequest
    from kraft_log.core.requests.session import Session

IDS_MAX: Final = 100
"""The most ids that a node takes. Older ones are dropped: by then only a partition without a leader can have them."""
LAST_ATTEMPTS_S: Final = 5.0
"""How long a stopping worker keeps trying."""


def new_request_id() -> int:
    """Return a random id in the range that a node takes. It does not use `random`, which the application may seed."""
    return 2**52 | int.from_bytes(os.urandom(7)) >> 4


class LostRequests:
    """Reports one worker's lost acquires in the background, because a partition without a leader holds that up."""

    def __init__(self, session: Session, group: str, topics: list[str]) -> None:
        self._session = session
        self._group = group
        self._topics = topics
        self._mutex = new_mutex()
        self._ids: deque[int] = deque(maxlen=IDS_MAX)
        self._is_reporting = False
        self._reporting: Background[None] | None = None
        self._has_news = session.runtime.signal()
        self._attempt_s = ATTEMPT_S_MAX
        self._give_up_s = math.inf

    def add(self, request_id: int, attempt_s: float) -> None:
        """Report this request until the cluster confirms. `attempt_s` limits each attempt, and each pause."""
        self._attempt_s = attempt_s
        with self._mutex:
            self._ids.append(request_id)
            self._has_news.set()
        self._start()

    def _start(self) -> None:
        # If no thread can be started now, the next loss or `close` tries again.
        with self._mutex, contextlib.suppress(RuntimeError):
            if self._ids and not self._is_reporting:
                self._reporting = Background(self._session.runtime, self._report_all())
                self._is_reporting = True

    async def close(self) -> None:
        """Wait until all requests are reported, for about `LAST_ATTEMPTS_S` at most."""
        self._give_up_s = monotonic() + min(LAST_ATTEMPTS_S, self._session.timeout_s)
        self._has_news.set()
        self._start()
        if self._reporting is not None:
            await self._reporting.result()

    async def _report_all(self) -> None:
        pause_s = PAUSE_S
        while True:
            with self._mutex:
                self._has_news.clear()
                if not (ids := list(self._ids)) or monotonic() > self._give_up_s:
                    self._is_reporting = False
                    return
            if await self._report(ids):
                with self._mutex:
                    self._ids = deque((other for other in self._ids if other not in ids), IDS_MAX)
            else:
                await self._has_news.wait(min(pause_s, self._give_up_s - monotonic()))
                pause_s = min(2 * pause_s, self._attempt_s)

    async def _report(self, ids: list[int]) -> bool:
        """Send the ids once. Return False if a retry may help."""
        request: AcknowledgeRequest = {"lost_requests": {"topics": self._topics, "request_ids": ids}}
        call = CALLS.acknowledge_share_group_records(self._group, request)
        try:
            await self._session.request(call, retry=False, patient=False, timeout_s=self._attempt_s)
        except KraftError as error:
            if isinstance(error, Refused) and error.status != 401:  # a password may be changing
                return True
            self._session.change_node(error)
            return False
        return True
