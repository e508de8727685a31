"""Which refusals a running task waits out, because an error would lose its retry or the rest of its chain.

The wait is inside the client's request, whose retries have the same sequence number or idempotency key. So a write
whose outcome is unknown is never stored twice (S13, D4).
"""

from kraft_log.api_types import Error
from kraft_log.core.access.passwords import Password
from kraft_log.core.protocol.calls import Answer
from kraft_log.core.protocol.error_codes import MIRROR_STATE
from kraft_log.core.protocol.foreign_answers import node_error
from kraft_log.core.queues.refusal_wait import RefusalWait
from kraft_log.core.queues.worker import QUIET_S


def is_temporary(status: int | None, error: Error) -> bool:
    """Whether a refusal may end by itself: a slow upload, a full or failed disk, a restore, or too many schedules."""
    return status in (408, 507) or error.get("error_code") == MIRROR_STATE or error.get("cause") == "schedule_limit"


class WorkerPause:
    """The `RefusalPause` for one request of a worker or its task."""

    def __init__(self, password: Password | None) -> None:
        self._password = password
        self._wait = RefusalWait("a request of this worker")

    def __call__(self, refusal: Answer, /) -> float | None:
        if (error := node_error(refusal)) is None:
            return None
        if refusal.status == 401:
            return self._wait.password_pause_s(self._password, error["message"])
        if is_temporary(refusal.status, error):
            return self._wait.pause_s(error["message"])
        if refusal.status in (429, 503):  # every client retries these at its own pace, but silently
            self._wait.pause_s(error["message"], quiet_s=QUIET_S)
        return None
