"""Keeps the Produce requests of a connection in order while some of them wait for a check of their records.

A request waits while a thread checks its records, while its transaction is being verified, or for its turn among the
first writes of a new topic. It then delays the later Produce requests of its own connection, but not those of other
connections. So appends keep their order (S14), and the sequences of an idempotent producer reach the log in order
(S13).
"""

import asyncio
from collections.abc import Callable, Generator
from functools import partial
from struct import Struct
from typing import Any, Final, TypeVar

from broker.batch_checks import BatchSample
from broker.clock import Clock
from broker.now_or_later import result_of
from logstore.append_rules import LOG_APPEND_TIME
from logstore.log_config import LogConfig
from wire.errors import RefusedError
from wire.record_batch import LAST_OFFSET_DELTA_AT, NO_PRODUCER_ID, Buffer

DOUBTED_VERSION_MAX: Final = 7
"""The latest version of Produce that kafka-go's `Conn` sends."""
TRUSTED_AGE_MS_MAX: Final = 60_000
"""A max timestamp this recent can't make a record of the present expire much too early, even if it is wrong."""

# last_offset_delta base_timestamp max_timestamp producer_id
_TIME_FIELDS: Final = Struct(">iqqq")

T = TypeVar("T")
Steps = Generator[asyncio.Future[Any], Any, None]
"""A generator that appends the batches of one request.

It yields the future of each check that it must wait for, and is resumed with the check's result or RefusedError.
"""


def needs_walk(batch: Buffer, config: LogConfig, version: int, clock: Clock) -> bool:
    """Return whether all records of a batch must be checked, even if the connection's sample would skip it.

    That is so if the topic has rules for single records, or if the batch's max timestamp is in doubt (E2): sarama
    before 1.45.1 sends -1, and kafka-go's `Conn` sends the time of the last record. `version` is that of the Produce.
    """
    if config.reads_records:
        return True
    if config.message_timestamp_type is LOG_APPEND_TIME:
        return False
    fields: tuple[int, int, int, int] = _TIME_FIELDS.unpack_from(batch, LAST_OFFSET_DELTA_AT)
    last_offset_delta, base_timestamp, max_timestamp, producer_id = fields
    if max_timestamp < base_timestamp:
        return True
    may_be_last_time = version <= DOUBTED_VERSION_MAX and producer_id == NO_PRODUCER_ID and last_offset_delta > 0
    return may_be_last_time and clock.wall_ms() - max_timestamp > TRUSTED_AGE_MS_MAX


class RecordChecks(BatchSample):
    """Runs the Produce requests of one connection in turn, and chooses the batches whose records are all checked."""

    __slots__ = ("_check", "_turn", "only_topic")

    def __init__(self) -> None:
        super().__init__()
        self._turn: asyncio.Future[None] | None = None
        self._check: asyncio.Future[Any] | None = None
        """The future of the check that was started last. A connection runs only one check at a time."""
        self.only_topic: str | int | None = None
        """The name or id of the one topic that the connection has written. None before that, and "" after several."""

    @property
    def turn(self) -> asyncio.Future[None] | None:
        """A future that is done when the latest Produce is appended or cancelled. None if none waits for a check."""
        return self._turn

    def run(self, steps: Steps, conclude: Callable[[], T]) -> T | asyncio.Future[Any]:
        """Run `steps` to their end after all earlier requests, and then return `conclude()`.

        Return a future of that result if a step or an earlier request has to wait for a check.
        """
        pending = None
        if self._turn is None:
            pending = next(steps, None)
            if pending is None:
                return conclude()
        before = self._turn
        self._turn = asyncio.get_running_loop().create_future()
        self._check = pending or self._check
        later = asyncio.ensure_future(self._run_later(steps, conclude, pending, before, self._turn))
        later.add_done_callback(partial(self._end, self._turn))  # also if it is cancelled before it starts
        return later

    def _end(self, turn: asyncio.Future[None], _: object = None) -> None:
        """End a request's turn, so that the next request can run.

        If the request was cancelled, its check may still be reading the records. The turn then ends after that check.
        """
        if turn.done():
            return
        if self._check is not None and not self._check.done():
            self._check.add_done_callback(partial(self._end, turn))
            return
        turn.set_result(None)
        if self._turn is turn:
            self._turn = self._check = None

    async def _run_later(
        self,
        steps: Steps,
        conclude: Callable[[], object],
        pending: asyncio.Future[Any] | None,
        before: asyncio.Future[None] | None,
        turn: asyncio.Future[None],
    ) -> object:
        try:
            if before is not None:
                await asyncio.wait((before,))  # `await before` would cancel that request together with this one
                pending = next(steps, None)
            while pending is not None:
                self._check = pending
                pending = await _step(steps, pending)
            answer = conclude()
        finally:
            self._end(turn)
        return await result_of(answer)


async def _step(steps: Steps, pending: asyncio.Future[Any]) -> asyncio.Future[Any] | None:
    """Wait for a check and resume `steps` with its outcome. Return the next check, or None if the steps have ended."""
    try:
        try:
            checked = await asyncio.shield(pending)  # a thread cannot be stopped
        except RefusedError as refused:
            return steps.throw(refused)
        return steps.send(checked)
    except StopIteration:
        return None
