"""Reports groups whose offsets in this cluster stay different from the source's, with advice for the operator (M4).

Each kind of difference is printed only once for a group, with one partition as an example, because a group that runs on
either side has new offsets every second.
"""

import shlex
from collections.abc import Iterable, Mapping, Sequence
from enum import Enum, auto
from typing import NamedTuple

from cli.backups.checkpoint_texts import names_text
from cli.backups.group_requests import group_text
from cli.mirroring.troubles import Troubles
from cli.terminal.rendering import count

Key = tuple[str, int]


class Difference(NamedTuple):
    key: Key
    offset_here: int
    offset_there: int


class Kind(Enum):
    """The reasons why a group's offset in this cluster stays different from its offset at the source."""

    BEHIND = auto()
    """The offset was set in this cluster and is behind the source's offset, for example for a replay."""
    GONE_ON = auto()
    """The offset was set in this cluster and is ahead of the source's. That is usual after a group has moved."""
    REWOUND = auto()
    """The offset was copied from the source, and the group was later set back at the source."""


class OffsetDifferences:
    def __init__(self, troubles: Troubles) -> None:
        self._troubles = troubles
        self._named: set[tuple[str, Kind]] = set()
        self._gone_on: list[str] = []
        self.doubts: dict[str, dict[Key, int]] = {}
        """The copied offsets that are ahead of what was last read at the source, by group and partition.

        That does not prove that the group was set back, because a second mirror may have read the source later than
        this mirror did. `settle_doubts` decides after another reading.
        """

    def note(self, group_id: str, differences: Sequence[Difference], *, are_own: bool) -> None:
        """Take the partitions in which a group has kept its own offset instead of the source's, and report them.

        `are_own` is true if the offsets were set in this cluster, and false if they are earlier copies. Copies that are
        ahead of the source are only added to `doubts`.
        """
        ahead = {key: here for key, here, there in differences if here > there}
        if not are_own:
            if ahead and (group_id, Kind.REWOUND) not in self._named:
                self.doubts.setdefault(group_id, {}).update(ahead)
            return
        behind = [difference for difference in differences if difference.offset_here < difference.offset_there]
        if behind and self._is_new(group_id, Kind.BEHIND):
            self._warn(group_id, "keeps the offsets that were set here, behind those at the source", behind)
        if ahead and self._is_new(group_id, Kind.GONE_ON):
            self._gone_on.append(group_text(group_id))

    def settle_doubts(self, group_id: str, offsets_there: Mapping[Key, int]) -> None:
        """Warn that the group was set back at the source, if its offsets in `doubts` are still ahead of the source.

        `offsets_there` must come from a reading of the source that began after the doubts arose.
        """
        rewound = [
            Difference(key, here, offsets_there[key])
            for key, here in self.doubts.pop(group_id).items()
            if offsets_there.get(key, here) < here
        ]
        if rewound and self._is_new(group_id, Kind.REWOUND):
            self._warn(group_id, "was set back at the source, but not here, where it would skip records", rewound)

    def end_round(self) -> None:
        """Print one notice for all groups that this round has newly found to be reading on in this cluster."""
        if self._gone_on:
            names = names_text(sorted(self._gone_on))
            self._troubles.notice_once(f"These groups have advanced here, and stay ahead of the source: {names}.")
            self._gone_on.clear()

    def name_unstarted(self, group_id: str, keys: Iterable[Key], beginning: str) -> None:
        """Warn that a share group may skip jobs in these partitions, because the source has no start offset for them.

        `beginning` is the part of the message that says where the group begins in this cluster.
        """
        if keys := sorted(keys):
            topic, index = keys[0]
            name = group_text(group_id)
            partitions = names_text([f"{topic}-{index}" for topic, index in keys])
            self._troubles.warn_once(
                f"share group {name} has no start offset at the source in {partitions}. Here it begins {beginning}, "
                f"and skips earlier jobs that may be waiting at the source; to run them, choose its start with "
                f"`kraft group seek {_argument(group_id)} -t {topic}:{index} --to WHERE`"
            )

    def _is_new(self, group_id: str, kind: Kind) -> bool:
        is_new = (group_id, kind) not in self._named
        self._named.add((group_id, kind))
        return is_new

    def _warn(self, group_id: str, finding: str, differences: Sequence[Difference]) -> None:
        (topic, index), here, there = min(differences)
        more = f", and {count(len(differences) - 1, 'more partition')}" if len(differences) > 1 else ""
        self._troubles.warn_once(
            f"group {group_text(group_id)} {finding} ({topic}-{index}: {here} here, {there} there{more}). To take the "
            f"source's, run `kraft group delete {_argument(group_id)}` here, and then the mirror with --once"
        )


def _argument(group_id: str) -> str:
    """Return the group's name quoted for a shell, or the placeholder GROUP if it is empty, long or unprintable."""
    return shlex.quote(group_id) if group_text(group_id) == group_id else "GROUP"
