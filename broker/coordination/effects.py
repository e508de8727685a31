"""The effects that a coordinator's core asks its driver for: answers to send, records to write and deadlines to set.

The driver takes the effects after each call of the core. It appends the records first and sends the answers afterwards,
so that no answer is ahead of the log.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Generic, NamedTuple, TypeVar

from broker.coordination.deadlines import Deadlines, Key
from broker.producer import Producer
from wire.errors import ErrorCode

Answer = TypeVar("Answer")


class Call(Generic[Answer]):
    """A token for a client's request that waits for an answer. The type parameter is the type of that answer.

    The driver creates the call, and the core answers it once. A call has no content, because the driver recognises it
    by its identity.
    """

    __slots__ = ()


class Now(NamedTuple):
    """The current time of both clocks: monotonic for deadlines, wall time for what is stored (S20)."""

    monotonic_ms: float
    wall_ms: int


class LogRecord(NamedTuple):
    """A record of the coordinator's log; without a value it is a tombstone."""

    key: bytes
    value: bytes | None


Committed = Callable[[Now], None]
Failed = Callable[[ErrorCode, Now], None]


@dataclass(eq=False, slots=True)
class Write:
    """Records that the driver appends to the coordinator's log together, with callbacks for the outcome.

    The driver calls `committed` when the records are below the high watermark, and does so in the order of the log. It
    calls `failed` if the log has refused the records, or if they are not committed in time. After such a timeout,
    `committed` may still follow.
    """

    records: list[LogRecord]
    committed: Committed
    failed: Failed
    appended: Callable[[], None] = lambda: None
    """Called when the records are in the log, where they may wait to be committed."""
    producer: Producer | None = None
    """The producer to whose transaction the records belong, or None for records outside of a transaction."""


def merge(writes: Sequence[Write]) -> Write:
    """Return one write with the records and callbacks of all these writes, because each append has a fixed cost."""

    def appended() -> None:
        for write in writes:
            write.appended()

    def committed(now: Now) -> None:
        for write in writes:
            write.committed(now)

    def failed(code: ErrorCode, now: Now) -> None:
        for write in writes:
            write.failed(code, now)

    return Write([record for write in writes for record in write.records], committed, failed, appended)


@dataclass(slots=True)
class Effects(Generic[Key]):
    """The answers, writes and deadlines that a core has asked for.

    The driver takes the answers and writes away after each call. A deadline stays until it passes or is cleared.
    """

    answers: list[tuple[Call[Any], object]] = field(default_factory=list)
    writes: list[Write] = field(default_factory=list)
    deadlines: Deadlines[Key] = field(default_factory=Deadlines)

    def answer(self, call: Call[Answer], answer: Answer) -> None:
        self.answers.append((call, answer))

    def once(self, call: Call[Answer]) -> Callable[[Answer], None]:
        """Return a function that answers `call` the first time that it is called, and does nothing afterwards.

        A write that has timed out may still be committed, and then both of its callbacks try to answer.
        """
        is_answered = False

        def answer(answer: Answer) -> None:
            nonlocal is_answered
            if not is_answered:
                is_answered = True
                self.answer(call, answer)

        return answer

    def take_answers(self) -> list[tuple[Call[Any], object]]:
        taken, self.answers = self.answers, []
        return taken

    def merge_writes(self) -> None:
        """Merge the pending writes into one append."""
        if len(self.writes) > 1:
            self.writes = [merge(self.writes)]

    def take_writes(self) -> list[Write]:
        taken, self.writes = self.writes, []
        return taken
