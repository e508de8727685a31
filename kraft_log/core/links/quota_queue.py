"""Retries the large batches of one client one at a time, after a node has refused them with 429.

If they all returned together, the first would use up the quota, and the others would cross the link in vain. And
`Retry-After` is only an estimate, so a write without records first finds out whether the wait is over.
"""

from __future__ import annotations

import contextlib
import math
from typing import TYPE_CHECKING, Any

from kraft_log._clock import monotonic
from kraft_log.core.protocol.retries import ABOVE_QUOTA
from kraft_log.errors import Refused, Unavailable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kraft_log.core.protocol.calls import Answer, Call, Options
    from kraft_log.core.runtimes.runtime import Runtime


class QuotaQueue:
    """The refused batches of one client. Their timeout begins again whenever one of them is written."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._lock = runtime.lock()
        self._written_s = -math.inf

    async def send(
        self, request: Callable[..., Awaitable[Answer]], call: Call[Any], probe: Call[Any], options: Options
    ) -> Answer:
        """Make the call with `request`, and after a 429 again in its turn. `probe` is the write without records."""
        try:
            return await request(call, **{**options, "_retry_after_429": False})
        except Unavailable as error:  # a batch whose outcome is unknown has been retried by `request`
            if error.status != ABOVE_QUOTA:
                raise
            refused_s = monotonic()
            async with self._lock:
                due_s = max(monotonic(), refused_s + (error.retry_after_s or 0))
                left_s = max(refused_s, self._written_s) + options["timeout_s"] - due_s
                if left_s <= 0:
                    raise
                await self._runtime.sleep(max(0, due_s - monotonic()))
                with contextlib.suppress(Refused):  # for its lack of records, so the quota has let it pass
                    await request(probe, timeout_s=left_s, patient=True, _is_given_up=options["_is_given_up"])
                answer = await request(call, **options)
                self._written_s = monotonic()
                return answer
