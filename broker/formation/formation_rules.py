"""Decides what a voter without a formatted directory does next: form a new cluster, join an existing cluster, or wait.

A new cluster begins with a list of the voters' directory ids. Every voter makes and stores its own id, and names that
id in its hello. The *first voter*, which has the smallest node id, makes the list, stores it, and offers it to the
others. The module is pure. Invariants (S16):

- A directory id belongs to one disk, and a voter accepts only a list that has its own id. So a voter that has lost its
  disk never votes under its old id, even if the first voter still has the old list.
- A list is made and offered only while all other voters are connected, and each of them has stored that list or has no
  data. So a new cluster never replaces a cluster whose voters are only down or out of reach.
- A voter with records but without metadata takes no part in a new cluster, because that would delete the records.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple
from uuid import UUID

LOST_METADATA: Final = UUID(int=0)
"""The directory id that a voter sends in its hello if it has records but no metadata."""
LOST_METADATA_REASON: Final = (
    "this node has records, but no metadata: start a majority of voters with data, restore the metadata directories "
    "from a backup, or name other log.dirs for a new cluster"
)
_VERSION_BITS: Final = 0xF << 76
_VERSION_4: Final = 4 << 76
"""The version bits of a random UUID, which every directory id has."""

VoterDirectories = Mapping[int, UUID]


class Offer(NamedTuple):
    """A step of the first voter: store this list of directory ids, and send it to the `receivers`."""

    directories: VoterDirectories
    receivers: frozenset[int]


class Format(NamedTuple):
    """A step that forms the cluster: format this voter's directory with its id from this list."""

    directories: VoterDirectories


class Join(NamedTuple):
    """A step that joins an existing cluster: format the directory with a new id.

    The other voters let this voter vote once it has caught up.
    """


Step = Offer | Format | Join | None


def unformatted(directory_id: UUID) -> UUID:
    """Return the id that an unformatted voter sends in its hello: its directory id with the UUID's version cleared."""
    return UUID(int=directory_id.int & ~_VERSION_BITS)


def is_formatted(in_hello: UUID) -> bool:
    """Whether the voter that sent this directory id in its hello is formatted, and so belongs to a cluster."""
    return bool(in_hello.int & _VERSION_BITS)


def next_step(node_id: int, voters: frozenset[int], known: VoterDirectories, hellos: VoterDirectories) -> Step:
    """Return the next step of an unformatted voter, or None if it must wait.

    `known` has the voter's own directory id, or the whole list once the voter has one. It is empty if the voter has
    lost its metadata. `hellos` has the directory id from the hello of each connected voter.
    """
    first = min(voters)
    has_list = known.keys() == voters
    formatted = {voter for voter, directory_id in hellos.items() if is_formatted(directory_id)}
    if node_id != first and has_list and hellos.get(first) == unformatted(known[first]):
        return Format(known)
    if node_id == first and known:
        can_offer = hellos.keys() == voters - {first} and LOST_METADATA not in hellos.values()
        # `listed` are the voters that are formatted with their id from the list. `receivers` are in the list too, but
        # are not formatted yet.
        listed = {voter for voter in hellos if has_list and known[voter] == hellos[voter]}
        receivers = {voter for voter in hellos if has_list and unformatted(known[voter]) == hellos[voter]}
        if can_offer and not formatted and not receivers:
            made = {voter: UUID(int=directory_id.int | _VERSION_4) for voter, directory_id in hellos.items()}
            return Offer({first: known[first], **made}, voters - {first})
        if can_offer and formatted == listed and receivers:
            return Offer(known, frozenset(receivers))
        if 2 * (1 + len(listed)) > len(voters):
            return Format(known)
    return Join() if 2 * len(formatted) > len(voters) else None


def reasons_to_wait(others: frozenset[int], known: VoterDirectories, hellos: VoterDirectories) -> list[str]:
    """Return the reasons why the voter is not formatted yet, as texts for operators."""
    reasons = [] if known else [LOST_METADATA_REASON]
    reasons += [f"voter {voter} is not connected" for voter in sorted(others - hellos.keys())]
    for voter, directory_id in sorted(hellos.items()):
        if directory_id == LOST_METADATA:
            reasons.append(f"voter {voter} has records, but no metadata")
        elif is_formatted(directory_id) and known.get(voter) != directory_id:
            reasons.append(f"voter {voter} has data of a cluster")
    return reasons
