"""Renews the lock of one job and sends its verdict, retrying while nodes restart and leaders change.

A node's answer "try again" does not mean that the lock is lost, because a new leader restarts the lock's time. So a
lock counts as lost only when the cluster says so, or when no node has answered for as long as the lock lasts.
"""

import threading
import time
from collections.abc import Callable
from http import HTTPStatus
from typing import Final, Literal

from cli.client.http_client import HttpClient, NoAnswer, RequestFailure
from cli.terminal.failure import ExitCode, Failure
from kraft_log.api_types import AcknowledgeRequest

Verdict = Literal["accept", "release", "reject", "renew"]
RETRIABLE: Final = 50003
PAUSE_S: Final = 0.1
ATTEMPT_S_MIN: Final = 1.0
ATTEMPT_S_MAX: Final = 5.0
SLOW_ANSWER_S: Final = 15.0
"""How long a node may hold a request while it waits for a leader or a coordinator."""


class LockLostError(Exception):
    """The worker has lost a job's lock, so the job may go to another worker. The message says why."""


class JobLock:
    def __init__(self, group_id: str, receipt: str, lock_s: float) -> None:
        self.renewal_s = lock_s / 3
        self._group_id = group_id
        self._receipt = receipt
        self._lock_s = lock_s
        self._answered_s = time.monotonic()

    def send(
        self,
        client: HttpClient,
        verdict: Verdict,
        should_give_up: Callable[[], bool],
        more: AcknowledgeRequest | None = None,
    ) -> bool:
        """Send the verdict repeatedly until the cluster has stored it, and return True.

        Return False if `should_give_up` returns true after a failed attempt. `more` has further fields for the request.
        Raise LockLostError if the lock is lost.
        """
        client.timeout_s = min(max(self.renewal_s, ATTEMPT_S_MIN), ATTEMPT_S_MAX)
        request: AcknowledgeRequest = more or {}
        request[verdict] = [self._receipt]
        while not self._attempt(client, request):
            if should_give_up():
                return False
            time.sleep(PAUSE_S)
        return True

    def keep(self, client: HttpClient, has_ended: threading.Event) -> None:
        """Renew the lock until the job has ended; raises LockLostError."""
        while not has_ended.wait(self.renewal_s):
            self.send(client, "renew", has_ended.is_set)

    def _attempt(self, client: HttpClient, request: AcknowledgeRequest) -> bool:
        """Send the request once. Return True if it was stored, and False if it should be tried again."""
        try:
            failures = client.api.using(retry=False).acknowledge_share_group_records(self._group_id, request)[
                "failures"
            ]
        except Failure as failure:
            if isinstance(failure, RequestFailure) and failure.status == HTTPStatus.BAD_REQUEST and "reason" in request:
                del request["reason"]  # a node of release 0.2.0 knows none
                return self._attempt(client, request)
            if failure.exit_code is not ExitCode.UNAVAILABLE:
                raise LockLostError(failure.message) from None
            if isinstance(failure, RequestFailure):
                self._answered_s = time.monotonic()
            # A node that took the request without answering may be waiting for a leader, so it gets extra time.
            elif time.monotonic() - self._answered_s > self._lock_s + SLOW_ANSWER_S * isinstance(failure, NoAnswer):
                raise LockLostError(failure.message) from None
            return False
        self._answered_s = time.monotonic()
        if not failures:
            return True
        if failures[0]["error_code"] != RETRIABLE:
            raise LockLostError(failures[0]["message"])
        client.next_server()  # this node may be cut off from the others
        return False
