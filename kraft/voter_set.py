"""The voters of the quorum as the log has them, and the lineage that distinguishes quorums of one cluster.

An entry of the kind VOTERS holds a whole set. A set counts from the moment it is appended, committed or not (Raft
thesis, 4.1), and is forgotten if its entry is truncated (V3). Until the log has a set, the voters are those of the
configuration, with the directories of `voter_directories.py`.

Pure: no disk, no clock, no network.
"""

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple
from uuid import UUID

import msgspec
from msgspec import Struct

from kraft.entry_kinds import EntryKind
from kraft.files.journal import DurableJournal, Entry

VOTERS_MAX: Final = 7
ORIGIN_BYTES: Final = 16

Address = tuple[str, int]


class Lineage(Struct, frozen=True, array_like=True):
    """Which quorum a log belongs to. Nodes of two lineages exchange nothing (V9).

    `generation` counts the recoveries from a lost majority. `quorum_id` is empty until the voters are in the log. It
    begins with the quorum's origin (peers/origins.py), and each recovery gives it a new random end.
    """

    generation: int = 0
    quorum_id: bytes = b""

    @property
    def origin(self) -> bytes:
        return self.quorum_id[:ORIGIN_BYTES]

    def conflicts_with(self, other: "Lineage | None") -> bool:
        """Whether the other log is of another quorum. None stands for an empty log, which may join any."""
        if other is None or other == self:
            return False
        return other.generation != self.generation or bool(other.quorum_id and self.quorum_id)


class Peer(NamedTuple):
    """What a connected node says about itself."""

    address: Address
    may_vote: bool
    has_logged_voters: bool


class VoterRecord(Struct, frozen=True, array_like=True):
    """One voter. Without a `directory` it counts for the size of the quorum, but never towards a majority (V4)."""

    directory: bytes | None
    address: Address


class VoterSet(Struct, frozen=True, array_like=True):
    """The voters by node id, as of the entry `index`; 0 for those of the configuration."""

    members: Mapping[int, VoterRecord]
    lineage: Lineage = Lineage()
    index: int = 0

    @classmethod
    def configured(cls, addresses: Mapping[int, Address], directories: Mapping[int, UUID]) -> "VoterSet":
        """The set of a quorum whose log has none."""
        ids = {node_id: directory.bytes for node_id, directory in directories.items()}
        return cls({node_id: VoterRecord(ids.get(node_id), address) for node_id, address in addresses.items()})

    @property
    def is_logged(self) -> bool:
        return self.index > 0

    def is_majority(self, count: int) -> bool:
        return 2 * count > len(self.members)

    def has(self, node_id: int, directory: bytes | None) -> bool:
        """Whether this node is a voter with this directory."""
        record = self.members.get(node_id)
        return record is not None and directory is not None and record.directory == directory

    def changed(self, node_id: int, record: VoterRecord | None) -> dict[int, VoterRecord]:
        """The members with this record for one node, or without the node."""
        others = {one: kept for one, kept in self.members.items() if one != node_id}
        return others if record is None else dict(sorted({**others, node_id: record}.items()))

    def encode(self) -> bytes:
        """The payload of its entry."""
        return msgspec.msgpack.encode(self)


class VoterSets:
    """The sets in one journal: the last applied one, and those of later entries."""

    def __init__(self, applied: VoterSet) -> None:
        self.applied = applied
        self._later: dict[int, tuple[int, VoterSet]] = {}
        """By index: the entry's term, and its set."""

    @property
    def latest(self) -> VoterSet:
        """The set that counts."""
        return self._later[max(self._later)][1] if self._later else self.applied

    def follow(self, journal: DurableJournal, entries: Iterable[Entry], *, applied_index: int) -> None:
        """Take the sets among these entries of the journal, and forget those that it has lost or applied."""
        for command, index, term in entries:
            if command[0] == EntryKind.VOTERS:
                self._later[index] = term, decode_voter_set(command[1:])
        self._later = {
            index: (term, voters)
            for index, (term, voters) in self._later.items()
            if index > applied_index and journal.term_at(index) == term
        }


def decode_voter_set(payload: bytes) -> VoterSet:
    """Decode the payload of an entry."""
    return msgspec.msgpack.decode(payload, type=VoterSet)
