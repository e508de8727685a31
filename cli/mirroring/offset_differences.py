"""Says where a group's offsets stay different from those at the source, and what an operator can do about it (M4).

Each kind of difference is printed once for a group, with one partition as an example: a group that runs on either side
has new offsets every second.
"""

import shlex
from collections.abc import Iterable, Mapping, Sequence
from enum import Enum, auto
from typing import NamedTuple

from cli.copying.checkpoint_texts import names_text
from cli.copying.group_requests import group_text
from cli.mirroring.troubles import Troubles
from cli.terminal.rendering import count

Key = tuple[str, int]


class Difference(NamedTuple):
    key: Key
    offset_here: int
    offset_there: int


class Kind(Enum):
    BEHIND = auto()
    """The group has set the offset here, as for a replay."""
    GONE_ON = auto()
    """The group has set the offset here, beyond the source's: the usual state after it has moved."""
    REWOUND = auto()
    """The offset here is a copy, and the group has been set back at the source since."""


class OffsetDifferences:
    def __init__(self, troubles: Troubles) -> None:
        self._troubles = troubles
        self._named: set[tuple[str, Kind]] = set()
        self._gone_on: list[str] = []
        self.doubts: dict[str, dict[Key, int]] = {}
        """By group, the copied offsets that are ahead of the source's as it was last read.

        That proves no rewind yet: a second mirror may have read the source later. `settle_doubts` decides.
        """

    def note(self, group_id: str, differences: Sequence[Difference], *, are_own: bool) -> None:
        """`are_own`: whether the group has set these offsets here."""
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
        """Take the group's offsets from a reading of the source that began after the doubts arose."""
        rewound = [
            Difference(key, here, offsets_there[key])
            for key, here in self.doubts.pop(group_id).items()
            if offsets_there.get(key, here) < here
        ]
        if rewound and self._is_new(group_id, Kind.REWOUND):
            self._warn(group_id, "was set back at the source, but not here, where it would skip records", rewound)

    def end_round(self) -> None:
        if self._gone_on:
            names = names_text(sorted(self._gone_on))
            self._troubles.notice_once(f"These groups have gone on here, and stay ahead of the source: {names}.")
            self._gone_on.clear()

    def name_unstarted(self, group_id: str, keys: Iterable[Key], beginning: str) -> None:
        """Name the partitions in which a share group may skip jobs; `beginning` says where it begins here."""
        if keys := sorted(keys):
            (topic, index), name = keys[0], group_text(group_id)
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
    """The name for a shell, or a placeholder if it can't be shown as it is."""
    return shlex.quote(group_id) if group_text(group_id) == group_id else "GROUP"
