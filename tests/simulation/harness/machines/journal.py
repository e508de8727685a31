"""What one member of the quorum's model holds: a voter's metadata directory, or an observer's memory.

Entries are compared by identity. An entry is appended at one index after one predecessor, so two lists with the same
entry have the same history up to it.
"""

from dataclasses import dataclass, field, replace
from typing import Final, Self


@dataclass(frozen=True, slots=True, eq=False)
class Entry:
    """A committed command; None for an entry of the quorum itself."""

    command: bytes | None


BEFORE_THE_FIRST: Final = Entry(None)
"""At index 0 of every history."""


def last_shared_index(one: list[Entry], other: list[Entry]) -> int:
    """The index after which two histories differ, or one of them ends."""
    index = min(len(one), len(other)) - 1
    while one[index] is not other[index]:
        index -= 1
    return index


def continues(longer: list[Entry], shorter: list[Entry]) -> bool:
    """Whether `longer` has all entries of `shorter`."""
    return len(longer) >= len(shorter) and longer[len(shorter) - 1] is shorter[-1]


@dataclass(slots=True)
class Journal:
    """The entries, the last snapshot, and the index up to which a process has applied the entries."""

    entries: list[Entry] = field(default_factory=lambda: [BEFORE_THE_FIRST])
    snapshot: bytes = b""
    snapshot_index: int = 0
    applied: int = 0
    has_committed_directory: bool = True

    def take(self, entries: list[Entry]) -> None:
        """Take a leader's entries in place of those that differ."""
        shared = last_shared_index(self.entries, entries)
        self.entries[shared + 1 :] = entries[shared + 1 :]
        self.applied = min(self.applied, shared)

    def copy(self) -> Self:
        return replace(self, entries=list(self.entries))
