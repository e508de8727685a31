"""The committed directory id of each voter, and how a voter with a new directory joins the quorum again.

A voter that lost its disk has lost its log and its vote. So the log holds the id of each voter's directory, and every
message carries the sender's. A voter with another directory than the committed one grants no votes, does not campaign
and does not count towards a commit. When it has caught up to the end that the leader's log had at first contact with
the new directory, the leader proposes the new id.

This is safe: the new directory does not count for the commit of that change, and the voter votes only after it has the
change in its log. That log is ahead of every candidate that the lost vote could have elected.

Once the voters are in the log (voter_set.py), their set has the directories, and voter_changes.py admits a new one.

Pure: no disk, no clock, no network.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from uuid import UUID

import msgspec


class VoterDirectoryChanged(msgspec.Struct, frozen=True, array_like=True):
    """A log entry that replaces a voter's committed directory `old` (None: none) by `new`."""

    node_id: int
    old: UUID | None
    new: UUID


_encoder = msgspec.msgpack.Encoder(uuid_format="bytes")
_decoder = msgspec.msgpack.Decoder(list[VoterDirectoryChanged])


def encode_changes(changes: list[VoterDirectoryChanged]) -> bytes:
    """Encode the payload of one entry."""
    return _encoder.encode(changes)


def decode_changes(payload: bytes) -> list[VoterDirectoryChanged]:
    """Decode the payload of one entry."""
    return _decoder.decode(payload)


def formation(directories: Mapping[int, UUID]) -> list[VoterDirectoryChanged]:
    """The first entry of a new cluster, with the same bytes on every voter."""
    return [VoterDirectoryChanged(node_id, None, directory) for node_id, directory in sorted(directories.items())]


def with_changes(directories: Mapping[int, UUID], changes: list[VoterDirectoryChanged]) -> dict[int, UUID]:
    """Apply the changes whose `old` is the committed directory; the others change nothing."""
    result = dict(directories)
    for change in changes:
        if result.get(change.node_id) == change.old:
            result[change.node_id] = change.new
    return result


@dataclass(frozen=True, slots=True)
class Newcomer:
    """A new directory of a voter, which must get the log up to `caught_up_at` before it is committed."""

    directory: UUID
    caught_up_at: int


class Newcomers:
    """A leader's list of voters with a new directory."""

    def __init__(self) -> None:
        self._waiting: dict[int, Newcomer] = {}
        self._proposed: set[VoterDirectoryChanged] = set()

    def add(self, node_id: int, directory: UUID, *, last_index: int) -> None:
        """Add a new directory, first seen when the leader's log ended at `last_index`."""
        waiting = self._waiting.get(node_id)
        if waiting is None or waiting.directory != directory:
            self._waiting[node_id] = Newcomer(directory, caught_up_at=last_index)

    def remove(self, node_id: int) -> None:
        """Remove a voter that uses its committed directory."""
        self._waiting.pop(node_id, None)

    def has_caught_up(self, node_id: int, *, match_index: int) -> bool:
        """Whether this voter has a new directory that can be admitted."""
        waiting = self._waiting.get(node_id)
        return waiting is not None and match_index >= waiting.caught_up_at

    def next_change(self, node_id: int, *, match_index: int, committed: UUID | None) -> VoterDirectoryChanged | None:
        """The change to propose if the voter has caught up; returned only once."""
        waiting = self._waiting.get(node_id)
        if waiting is None or match_index < waiting.caught_up_at or waiting.directory == committed:
            return None
        change = VoterDirectoryChanged(node_id, committed, waiting.directory)
        if change in self._proposed:
            return None
        self._proposed.add(change)
        return change
