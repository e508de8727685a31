"""Uploads a partition's next batch, except for its last byte, while the batch before it waits for its response.

Two whole requests on two connections could overtake each other. But a node does nothing with an incomplete body. So
the link stays busy, while the node still gets one batch at a time, and at most one batch of a partition is in doubt.

Invariant (P2): the last byte leaves only when the caller makes an attempt with exactly that request.
"""

from __future__ import annotations

import contextlib
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

from kraft_log.core.protocol.retries import NoAnswerError
from kraft_log.core.runtimes.runtime import Background

if TYPE_CHECKING:
    from collections.abc import Mapping

    from kraft_log.core.protocol.calls import Answer, Call
    from kraft_log.core.runtimes.runtime import Attempt, Runtime

HOLD_S_MAX: Final = 5.0
"""How long an upload waits for its turn. It is then dropped, because it holds memory of the node."""


def pays_to_upload_ahead(run_scale: float, partitions_count: int) -> bool:
    """Whether a run has grown so far that the link must be fast, and has too few partitions to fill that link."""
    return run_scale >= 3 and partitions_count <= 2


class _HeldUpload:
    def __init__(self, runtime: Runtime, attempt: Attempt) -> None:
        self._attempt = attempt
        self._decided = runtime.signal()
        self._is_wanted = self._is_complete = False
        headers = {**attempt.headers, "Content-Length": str(len(attempt.call.body or b""))}
        held = attempt._replace(headers=headers, before_last_byte=self._wait_for_turn)
        self._exchange = Background(runtime, runtime.exchange(held))

    async def _wait_for_turn(self) -> None:
        await self._decided.wait(HOLD_S_MAX)
        if not self._is_wanted:
            raise OSError("the upload was dropped")
        self._is_complete = True

    def drop(self) -> None:
        self._decided.set()

    async def complete(self, attempt: Attempt) -> Answer | None:
        """Return the response to `attempt`, or None if no node has got that request. Raises NoAnswerError."""
        own = self._attempt
        self._is_wanted = attempt.call is own.call and (attempt.server, attempt.headers) == (own.server, own.headers)
        self._decided.set()
        if not self._is_wanted:
            return None
        try:
            answer = await self._exchange.result()
        except NoAnswerError as silence:
            if self._is_complete or isinstance(silence.__cause__, TimeoutError):
                raise
            return None
        return None if answer.status == HTTPStatus.REQUEST_TIMEOUT else answer


class UploadsAhead:
    """Makes the attempts for the batches of one partition, and begins the upload of the following batch with each."""

    def __init__(self) -> None:
        self.following: tuple[Call[Any], Mapping[str, str]] | None = None
        """The call that comes after the next attempt if that attempt succeeds, with its own headers."""
        self._held: _HeldUpload | None = None

    async def exchange(self, runtime: Runtime, attempt: Attempt) -> Answer:
        """Do as `runtime.exchange` does. The following call goes to the same server, with the same login."""
        held, self._held = self._held, None
        if self.following is not None:
            call, headers = self.following
            self.following = None
            with contextlib.suppress(RuntimeError):  # without another thread, the batch is just sent later
                self._held = _HeldUpload(runtime, attempt._replace(call=call, headers={**attempt.headers, **headers}))
        answer = None if held is None else await held.complete(attempt)
        return answer or await runtime.exchange(attempt)

    def drop(self) -> None:
        """End the upload that waits, if there is one, without its last byte."""
        held, self._held = self._held, None
        self.following = None
        if held is not None:
            held.drop()
