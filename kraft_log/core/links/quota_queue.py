"""Retries the large batches of one client one at a time, after a node has refused them with 429.

If they all returned together, the first would use up the quota, and the others would cross the link in vain.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from kraft_log._clock import monotonic
from kraft_log.core.retries import ABOVE_QUOTA
from kraft_log.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kraft_log.core.calls import Answer, Options
    from kraft_log.core.runtime import Runtime


class QuotaQueue:
    """The refused batches of one client. Their timeout begins again whenever one of them is written."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._lock = runtime.lock()
        self._written_s = -math.inf

    async def send(self, request: Callable[..., Awaitable[Answer]], options: Options) -> Answer:
        """Call `request` with the options, and after a 429 again in its turn. Raises KraftError."""
        try:
            return await request(**{**options, "_retry_after_429": False})
        except Unavailable as error:  # a batch whose outcome is unknown has been retried by `request`
            if error.status != ABOVE_QUOTA:
                raise
            refused_s = monotonic()
            async with self._lock:
                due_s = max(monotonic(), refused_s + (error.retry_after_s or 0))
                # An attempt with too little time would turn a clear refusal into an unknown outcome.
                left_s = max(refused_s, self._written_s) + options["timeout_s"] - due_s
                if left_s < options["attempt_s"] / 4:
                    raise
                await self._runtime.sleep(max(0, due_s - monotonic()))
                answer = await request(**{**options, "timeout_s": left_s})
                self._written_s = monotonic()
                return answer
