"""What a coordinator core wants done: answers, log records, deadlines.

The driver takes them after each call, writes first and then answers, so that no answer is ahead of the log.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Generic, NamedTuple, TypeVar

from broker.coordination.deadlines import Deadlines, Key
from broker.producer import Producer
from wire.errors import ErrorCode

Answer = TypeVar("Answer")


class Call(Generic[Answer]):
    """A client's waiting request, with the type of its answer. The driver makes it, and the core answers it once.

    It has no content: the driver knows a call by its identity.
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
    """Records to append together, and callbacks.

    `committed` is called when they are below the high watermark, in the order of the log. `failed` is called if nothing
    was written, or if the outcome is not known in time: then `committed` may still follow.
    """

    records: list[LogRecord]
    committed: Committed
    failed: Failed
    appended: Callable[[], None] = lambda: None
    """Called when the records are in the log, where they may wait to be committed."""
    producer: Producer | None = None
    """Set if the records belong to this producer's transaction."""


def merge(writes: Sequence[Write]) -> Write:
    """Merge writes, since an append costs more than its records."""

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
    """What to do now; deadlines stay until they are cleared."""

    answers: list[tuple[Call[Any], object]] = field(default_factory=list)
    writes: list[Write] = field(default_factory=list)
    deadlines: Deadlines[Key] = field(default_factory=Deadlines)

    def answer(self, call: Call[Answer], answer: Answer) -> None:
        self.answers.append((call, answer))

    def once(self, call: Call[Answer]) -> Callable[[Answer], None]:
        """Return a function that answers `call` only once, since a write that timed out may still succeed."""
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
