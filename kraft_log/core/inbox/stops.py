"""Why a partition stops until an operator chooses where it continues, and which command fits. No I/O.

A position's row has the reason as a text. Every release words these reasons alike, so the text also gives the kind.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Mapping

Kind = Literal["start", "consumer", "recreated", "deleted", "lost", "shortened"]

RECREATED: Final = "its topic was recreated or restored, or its position is from another cluster"
_PATTERNS: Final[Mapping[Kind, str]] = {
    "start": r"^it has no position, but a consumer of its group has committed offset (\d+)",
    "consumer": r"^its group has the offset (\d+), which this inbox has not committed",
    "recreated": r"was recreated or restored()",
    "deleted": r"^retention or a trim has deleted offsets \d+ to (\d+) unread",
    "lost": r"has lost its records from offset (\d+) on",
}
_DURING_REPEAT: Final = ", while it applied records again"
_ADVICE: Final[Mapping[Kind, str]] = {
    "start": (
        "To continue behind that consumer, run `{resume} --at group`. To apply all records, use `--at oldest`. Or give "
        "the handler a `start`."
    ),
    "consumer": (
        "If a consumer has applied the records up to there, run `{resume} --at group`. If the group was moved by a "
        "seek, or the database was restored, use `--at stored`, after which the handlers add their outbox rows again."
    ),
    "recreated": (
        "If all its records are new, run `{resume} --at oldest`. If it has all records that were applied, use `--at "
        "stored`. If it has only the first of them, use `--at OFFSET --partition {partition}` with the first new one."
    ),
    "deleted": "To do without these records, run `{resume} --partition {partition} --at oldest`.",
    "lost": "To continue with its first new record, run `{resume} --partition {partition} --at {offset}`.",
    "shortened": (
        "Find the offset of its first record that was not applied, and run `{resume} --partition {partition} --at "
        "OFFSET`. If all its records are new, use `--at oldest`."
    ),
}
_ADVICE_DURING_REPEAT: Final = (
    " The later ones then add their outbox rows a second time. To avoid that, rebuild with `kraft inbox reset "
    "MODULE:INBOX --accept-loss` instead."
)


class Stop(NamedTuple):
    kind: Kind
    offset: int | None = None
    """The group's commit, the last deleted offset, or the first lost one."""

    @classmethod
    def of(cls, reason: str) -> Stop:
        for kind, pattern in _PATTERNS.items():
            if (found := re.search(pattern, reason)) is not None:
                return cls(kind, int(found[1]) if found[1] else None)
        return cls("shortened")

    @property
    def is_about_commit(self) -> bool:
        return self.kind in ("start", "consumer")

    @property
    def has_lost_read_records(self) -> bool:
        return self.kind in ("lost", "shortened")


def without_start(commit_offset: int) -> str:
    return f"it has no position, but a consumer of its group has committed offset {commit_offset}"


def overtaken(commit_offset: int, stored_offset: int) -> str:
    return (
        f"its group has the offset {commit_offset}, which this inbox has not committed, beyond the stored offset "
        f"{stored_offset}"
    )


def deleted(offset: int, oldest_offset: int) -> str:
    return f"retention or a trim has deleted offsets {offset} to {oldest_offset - 1} unread"


def shortened(offset: int) -> str:
    return f"its log ends before the stored offset {offset}"


def during_repeat(reason: str) -> str:
    return reason + _DURING_REPEAT if Stop.of(reason).kind == "deleted" else reason


def with_advice(reason: str, topic: str, partition: int) -> str:
    stop = Stop.of(reason)
    resume = f"kraft inbox resume MODULE:INBOX --topic {topic}"
    advice = _ADVICE[stop.kind].format(resume=resume, partition=partition, offset=stop.offset)
    return f"{reason}. {advice}{_ADVICE_DURING_REPEAT if reason.endswith(_DURING_REPEAT) else ''}"
