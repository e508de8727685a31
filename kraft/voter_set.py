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
    """Identifies the quorum that a log belongs to. Nodes of conflicting lineages exchange nothing (V9).

    `generation` counts the recoveries from a lost majority. `quorum_id` is empty until the voters are in the log. It
    begins with the quorum's origin (peers/origins.py), and each recovery replaces the bytes after the origin by new
    random bytes.
    """

    generation: int = 0
    quorum_id: bytes = b""

    @property
    def origin(self) -> bytes:
        return self.quorum_id[:ORIGIN_BYTES]

    def conflicts_with(self, other: "Lineage | None") -> bool:
        """Whether `other` is the lineage of another quorum. None stands for an empty log, which may join any quorum."""
        if other is None or other == self:
            return False
        # An empty `quorum_id` fits any other of its generation: that log may just lack the entry with the voters so
        # far.
        return other.generation != self.generation or bool(other.quorum_id and self.quorum_id)


class Peer(NamedTuple):
    """What a connected node says in its hello: its address, whether it may vote, and whether its log has voters."""

    address: Address
    may_vote: bool
    has_logged_voters: bool


class VoterRecord(Struct, frozen=True, array_like=True):
    """The directory id and the address of one voter, as the log has them.

    A voter whose `directory` is None counts for the size of the quorum, but never towards a majority (V4).
    """

    directory: bytes | None
    address: Address


class VoterSet(Struct, frozen=True, array_like=True):
    """The voters by node id, as the log entry at `index` names them. `index` is 0 for the configured voters."""

    members: Mapping[int, VoterRecord]
    lineage: Lineage = Lineage()
    index: int = 0

    @classmethod
    def configured(cls, addresses: Mapping[int, Address], directories: Mapping[int, UUID]) -> "VoterSet":
        """Return the configured voters as a set, for a quorum whose log has no set of voters yet."""
        ids = {node_id: directory.bytes for node_id, directory in directories.items()}
        return cls({node_id: VoterRecord(ids.get(node_id), address) for node_id, address in addresses.items()})

    @property
    def is_logged(self) -> bool:
        return self.index > 0

    def is_majority(self, count: int) -> bool:
        return 2 * count > len(self.members)

    def has(self, node_id: int, directory: bytes | None) -> bool:
        """Whether the node `node_id` is a voter, and `directory` is the directory that this set names for it."""
        record = self.members.get(node_id)
        return record is not None and directory is not None and record.directory == directory

    def changed(self, node_id: int, record: VoterRecord | None) -> dict[int, VoterRecord]:
        """Return a copy of the members in which `node_id` has this record, or is removed if `record` is None."""
        others = {member_id: kept for member_id, kept in self.members.items() if member_id != node_id}
        return others if record is None else dict(sorted({**others, node_id: record}.items()))

    def encode(self) -> bytes:
        """Encode this set as the payload of a VOTERS entry."""
        return msgspec.msgpack.encode(self)


class VoterSets:
    """The sets of voters in one journal: the last applied set, and the sets in entries that are not applied yet."""

    def __init__(self, applied: VoterSet) -> None:
        self.applied = applied
        self._later: dict[int, tuple[int, VoterSet]] = {}
        """The term and the set of each VOTERS entry that is not applied yet, by the entry's index."""

    @property
    def latest(self) -> VoterSet:
        """The last set in the log, committed or not. Elections and commits use this set (V3)."""
        return self._later[max(self._later)][1] if self._later else self.applied

    def follow(self, journal: DurableJournal, entries: Iterable[Entry], *, applied_index: int) -> None:
        """Note the sets among the journal's new `entries`, and forget the sets that were truncated or applied."""
        for command, index, term in entries:
            if command[0] == EntryKind.VOTERS:
                self._later[index] = term, decode_voter_set(command[1:])
        self._later = {
            index: (term, voters)
            for index, (term, voters) in self._later.items()
            if index > applied_index and journal.term_at(index) == term
        }


def decode_voter_set(payload: bytes) -> VoterSet:
    """Decode the payload of a VOTERS entry."""
    return msgspec.msgpack.decode(payload, type=VoterSet)
