"""Names the groups whose HTTP consumers seem to rely on a REST proxy's automatic commits, and get none (pure).

Some programs use a new group for each run. So a node has only one notice, and remembers a limited number of groups. It
prefers the groups in which several instances have ended, because only a group that is used again can miss records.
"""

from typing import Final, NamedTuple

from broker.health.conditions import Condition, Finding

NOTICE_MS: Final = 24 * 60 * 60 * 1000
GROUPS_MAX: Final = 100
NAMED_MAX: Final = 3
NAME_CHARACTERS_MAX: Final = 80


class _Case(NamedTuple):
    """What has happened in one group. A greater case is more important."""

    is_repeated: bool
    ended_ms: float


class UncommittedGroups:
    """The groups in which an instance has lately delivered records, and has ended without a commit."""

    def __init__(self) -> None:
        self._cases: dict[str, _Case] = {}

    def add(self, group_id: str, now_ms: float) -> None:
        is_repeated = group_id in self._cases
        if not is_repeated and len(self._cases) >= GROUPS_MAX:
            del self._cases[self._ranked()[-1]]
        self._cases[group_id] = _Case(is_repeated, now_ms)

    def forget(self, group_id: str) -> None:
        self._cases.pop(group_id, None)

    @property
    def named_ids(self) -> list[str]:
        """The groups that the notice names."""
        return self._ranked()[:NAMED_MAX]

    def findings(self, now_ms: float) -> list[Finding]:
        """Forget the cases that are a day old, and return the notice about the others."""
        self._cases = {name: case for name, case in self._cases.items() if now_ms - case.ended_ms < NOTICE_MS}
        if not self._cases:
            return []
        ranked = self._ranked()
        names = ", ".join(map(_quoted, ranked[:NAMED_MAX]))
        groups = f"group {names}" if len(self._cases) == 1 else f"the groups {names}"
        others = " and others" if len(self._cases) > NAMED_MAX else ""
        text = (
            f"HTTP consumers of {groups}{others} have read records and ended without a commit, so their successors "
            "miss or reread records: set http.proxy.dialect on all nodes to the REST proxy that they were written for, "
            "or create them with auto.commit.enable. This notice ends after a day"
        )
        return [Finding(Condition.GROUP_NOT_COMMITTED, text, ranked[0])]

    def _ranked(self) -> list[str]:
        return sorted(self._cases, key=self._cases.__getitem__, reverse=True)


def _quoted(group_id: str) -> str:
    quoted = repr(group_id[:NAME_CHARACTERS_MAX])
    return quoted if len(quoted) <= NAME_CHARACTERS_MAX else f"{quoted[:NAME_CHARACTERS_MAX]}..."
