"""The committed directory id of each voter, and how a voter with a new directory joins the quorum again.

A voter that lost its disk has lost its log and its vote. So the log holds the id of each voter's directory, and every
message carries the sender's directory id. A voter whose directory is not the committed directory grants no votes, does
not campaign and does not count towards a commit. The leader notes where its log ended at its first contact with the new
directory. When the voter has caught up to that entry, the leader proposes the new id.

This is safe: the new directory does not count for the commit of that change, and the voter votes only after it has the
change in its log. That log is ahead of every candidate that the lost vote could have elected.

Once the voters are in the log (voter_set.py), their set has the directories, and voter_changes.py admits new ones.

Pure: no disk, no clock, no network.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from uuid import UUID

import msgspec


class VoterDirectoryChanged(msgspec.Struct, frozen=True, array_like=True):
    """A logged change of a voter's committed directory from `old` to `new`. `old` is None for its first directory."""

    node_id: int
    old: UUID | None
    new: UUID


_encoder = msgspec.msgpack.Encoder(uuid_format="bytes")
_decoder = msgspec.msgpack.Decoder(list[VoterDirectoryChanged])


def encode_changes(changes: list[VoterDirectoryChanged]) -> bytes:
    """Encode changes of directories as the payload of one log entry."""
    return _encoder.encode(changes)


def decode_changes(payload: bytes) -> list[VoterDirectoryChanged]:
    """Decode the changes of directories in the payload of one log entry."""
    return _decoder.decode(payload)


def formation(directories: Mapping[int, UUID]) -> list[VoterDirectoryChanged]:
    """Return the changes that give a new cluster's voters their directories, sorted so that all logs are equal."""
    return [VoterDirectoryChanged(node_id, None, directory) for node_id, directory in sorted(directories.items())]


def with_changes(directories: Mapping[int, UUID], changes: list[VoterDirectoryChanged]) -> dict[int, UUID]:
    """Return the directories after the changes. A change whose `old` is not the voter's directory is skipped."""
    result = dict(directories)
    for change in changes:
        if result.get(change.node_id) == change.old:
            result[change.node_id] = change.new
    return result


@dataclass(frozen=True, slots=True)
class Newcomer:
    """A voter's new directory. The leader admits it once the voter has the log up to the index `caught_up_at`."""

    directory: UUID
    caught_up_at: int


class Newcomers:
    """A leader's list of voters with a new directory."""

    def __init__(self) -> None:
        self._waiting: dict[int, Newcomer] = {}
        self._proposed: set[VoterDirectoryChanged] = set()

    def add(self, node_id: int, directory: UUID, *, last_index: int) -> None:
        """Note that a voter answers from a new directory. The first call for that directory fixes `caught_up_at`."""
        waiting = self._waiting.get(node_id)
        if waiting is None or waiting.directory != directory:
            self._waiting[node_id] = Newcomer(directory, caught_up_at=last_index)

    def remove(self, node_id: int) -> None:
        """Forget a node, because it uses its committed directory or is not a voter."""
        self._waiting.pop(node_id, None)

    def has_caught_up(self, node_id: int, *, match_index: int) -> bool:
        """Whether this voter has a new directory, and has copied enough of the log for the leader to admit it."""
        waiting = self._waiting.get(node_id)
        return waiting is not None and match_index >= waiting.caught_up_at

    def next_change(self, node_id: int, *, match_index: int, committed: UUID | None) -> VoterDirectoryChanged | None:
        """Return the change that admits the voter's new directory once the voter has caught up, and otherwise None.

        Each change is returned only once, so that the leader does not propose it again at every tick.
        """
        waiting = self._waiting.get(node_id)
        if waiting is None or match_index < waiting.caught_up_at or waiting.directory == committed:
            return None
        change = VoterDirectoryChanged(node_id, committed, waiting.directory)
        if change in self._proposed:
            return None
        self._proposed.add(change)
        return change
