"""The quorum's part in the recovery from a lost majority: which survivor's log goes on, and its new generation.

Each survivor reports its `Standing`. The survivor with the best log replaces that log by one snapshot, in which it is
the only voter. Index and term jump far beyond all that the lost voters can have reached (V10). If the lost voters
return, the new lineage keeps the two quorums apart (V9).
"""

from collections.abc import Iterable
from itertools import groupby
from typing import TYPE_CHECKING, Final, NamedTuple
from uuid import UUID

from msgspec import Struct

from kraft.entry_kinds import EntryKind
from kraft.snapshot import Snapshot, store_snapshot
from kraft.voter_set import Lineage, VoterRecord, VoterSet

if TYPE_CHECKING:
    from kraft.core import Core

INDEX_JUMP: Final = 2**32
TERM_JUMP: Final = 10**6


class Standing(Struct, frozen=True, kw_only=True, tag="standing"):
    """One node's report on its log, voters and links, from which a recovery chooses the log that goes on."""

    node_id: int
    directory: bytes
    may_vote: bool
    lineage: Lineage | None
    voters: VoterSet
    leader_id: int | None
    term: int
    commit_index: int
    term_ends: tuple[tuple[int, int], ...]
    """(term, last index) of each term in the log, from the last committed entry on."""
    linked: tuple[int, ...] = ()
    """The ids of the nodes to which the reporting node has a link."""
    has_tried_all: bool = True
    """Whether the reporting node has dialed every node that it knows at least once since its start."""

    def term_at(self, index: int) -> int | None:
        """Return the term of the entry at `index`, or None beyond the log's end. Valid from `commit_index` on."""
        return next((term for term, last_index in self.term_ends if index <= last_index), None)


class WholeLog(NamedTuple):
    """A node's whole log: a snapshot of the state machine, and each later (index, command), committed or not."""

    state: bytes
    commands: list[tuple[int, bytes]]
    last_index: int


def standing_of(core: "Core") -> Standing:
    """Return this node's report for a recovery. Call it on the core's thread."""
    entries = core.journal.entries_between(core.committed, core.journal.last_index)
    ends = [(term, max(index for _, index, _ in run)) for term, run in groupby(entries, key=lambda entry: entry[2])]
    return Standing(
        node_id=core.config.node_id,
        directory=core.journal.directory_id.bytes,
        may_vote=core.config.may_vote,
        lineage=core.lineage,
        voters=core.voters,
        leader_id=core.leader_id,
        term=core.term,
        commit_index=core.committed,
        term_ends=tuple(ends),
    )


def best_standing(survivors: Iterable[Standing]) -> Standing:
    """Return the survivor whose log a recovery should continue.

    Only logs that hold every entry that any survivor knows to be committed qualify. Of these logs, the most recent log
    wins (Raft 5.4.1). In a tie, a node that may vote is preferred, and then the smallest node id.
    """
    survivors = list(survivors)
    latest = max(survivors, key=lambda survivor: (survivor.commit_index, survivor.term_ends[0]))
    index = latest.commit_index
    term = latest.term_at(latest.commit_index)
    complete = (survivor for survivor in survivors if survivor.commit_index == index or survivor.term_at(index) == term)
    return max(complete, key=lambda survivor: (survivor.term_ends[-1], survivor.may_vote, -survivor.node_id))


def whole_log_of(core: "Core") -> WholeLog:
    """Return the core's state and the commands that it has not applied yet. Call it on the core's thread."""
    entries = core.journal.entries_between(core.last_applied + 1, core.journal.last_index)
    commands = [(index, command[1:]) for command, index, _ in entries if command[0] == EntryKind.APPLICATION]
    return WholeLog(core.state_machine.snapshot(), commands, max(core.journal.last_index, core.last_applied))


def begin_generation(core: "Core", *, index: int, term: int, state: bytes, quorum_id: UUID) -> int:
    """Replace the core's log durably by a snapshot with this node as the only voter; returns the new generation.

    The core must not run afterwards. The next start aligns its journal with the snapshot, and takes over the term.
    """
    former = core.voters.lineage
    lineage = Lineage(former.generation + 1, former.origin + quorum_id.bytes)
    record = VoterRecord(core.journal.directory_id.bytes, core.config.address)
    voters = VoterSet({core.config.node_id: record}, lineage, index)
    store_snapshot(core.disk, Snapshot(index, term, {}, state, voters).encode())
    return lineage.generation
