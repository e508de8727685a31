"""What transactional producers did, and what readers of committed records saw.

No clock, no socket, nothing of Kraft. Every value in a history is unique; times are monotonic seconds.
"""

from collections import Counter
from collections.abc import Iterable
from enum import StrEnum
from pathlib import Path

import msgspec


class Ending(StrEnum):
    """What the producer knows of its transaction."""

    COMMITTED = "committed"
    ABORTED = "aborted"
    ABANDONED = "abandoned"
    """The producer never asked for a commit, and no abort was acknowledged."""
    FENCED = "fenced"
    """The producer went on after its successor had started, and its commit was not acknowledged."""
    UNKNOWN = "unknown"


class Write(msgspec.Struct):
    """One record; it has an offset once it is acknowledged."""

    partition: int
    value: str
    offset: int | None = None
    is_fenced: bool = False
    """It was sent after the InitProducerId of a successor was answered."""


class Progress(msgspec.Struct, frozen=True):
    """The input that a transaction has processed; `end` is the offset that it commits for the group."""

    group: str
    start: int
    end: int


class Transaction(msgspec.Struct, tag=True):
    """Enters the history before its first request, and is filled in as it goes on."""

    name: str
    client: str
    writes: list[Write] = []
    progress: Progress | None = None
    ending: Ending = Ending.ABANDONED
    commit_sent_s: float | None = None
    committed_s: float | None = None
    errors: list[tuple[float, str]] = []
    """When steps failed, and with what; only for the reader of a history."""


class Read(msgspec.Struct, frozen=True, tag=True):
    """Committed records (offset, value). The reads of one reader follow each other, from the start of the partition."""

    reader: str
    partition: int
    ended_s: float
    records: tuple[tuple[int, str], ...]


class Position(msgspec.Struct, frozen=True, tag=True):
    """One answer about the committed offset of a group; 0 if it has none."""

    group: str
    offset: int
    began_s: float
    ended_s: float
    is_stable: bool


class Due(msgspec.Struct, frozen=True, tag=True):
    """The cluster is healed: by `deadline_s` these readers must have all that was committed before `since_s`."""

    readers: tuple[str, ...]
    since_s: float
    deadline_s: float


class End(msgspec.Struct, frozen=True, tag=True):
    """Every transaction has ended, and these readers have read every partition to its end."""

    readers: tuple[str, ...]
    positions: dict[str, int]
    stored: frozenset[str]
    """The values on any replica's disk, aborted ones too."""


Event = Transaction | Read | Position | Due | End


def count_endings(history: Iterable[Event]) -> Counter[tuple[str, Ending]]:
    """Transactions by kind of client and ending."""
    return Counter((event.client, event.ending) for event in history if isinstance(event, Transaction))


def save(history: Iterable[Event], file: Path) -> None:
    """Write one line of JSON per event."""
    file.write_bytes(msgspec.json.Encoder().encode_lines(list(history)))


def load(file: Path) -> list[Event]:
    return msgspec.json.Decoder(Event).decode_lines(file.read_bytes())
