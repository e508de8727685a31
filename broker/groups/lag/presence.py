"""Remembers when a group has had members, and which topics they have read. Pure.

A group is a *service* if it had members for longer than its stuck timeout, and for most of the day before its last
member left. If its first member came less than a day before, that time takes the place of the day. A service without
members is *gone* (G8). So a nightly job is taken for a service at most after its first run.

A group has *left* a topic in which it has had neither a subscriber nor a commit for `LONG_IDLE_MS`.
"""

from collections.abc import Collection
from itertools import pairwise
from typing import Final, NamedTuple
from uuid import UUID

from msgspec import Struct

from broker.groups.group import LONG_IDLE_MS, Group

DAY_MS: Final = 86_400_000
MARKS_MAX: Final = 24


class Mark(NamedTuple):
    """For how long in all the group has had members up to a time."""

    at_ms: float
    present_ms: float


class PresenceCopy(Struct, frozen=True, array_like=True, gc=False):
    """A `Presence` whose times count from the moment of the copy, so that they mean the same on another broker."""

    marks: list[tuple[int, int]]
    has_members: bool
    was_mostly_present: bool
    reported_ms: int | None
    last_topics: list[str]
    subscribed_at_ms: dict[str, int]
    starts: list[tuple[UUID, int, int]] = []
    """It is never read. It is sent and stored only because the previous release refuses a shorter array."""


class Presence:
    __slots__ = ("_marks", "_reported_ms", "_subscribed_at_ms", "_was_mostly_present", "has_members", "last_topics")

    def __init__(self) -> None:
        self._marks: list[Mark] = []
        """The first members' arrival, each later arrival or leave, and the last observation. Old ones are dropped."""
        self.has_members = False
        self._was_mostly_present = False
        """The verdict at the last leave."""
        self._reported_ms: float | None = None
        """When the group was first reported as gone since that leave."""
        self.last_topics: Collection[str] = ()
        """The topics that the present or the last members have read."""
        self._subscribed_at_ms: dict[str, int] = {}
        """When each topic last had a reader. These are wall times, as are those of the commits beside them."""

    # ---- members

    def observe(self, *, has_members: bool, has_had_members: bool, unchanged_ms: float, now_ms: float) -> None:
        """Take the group's state, which is `unchanged_ms` old.

        `has_had_members` says whether members have come and gone since the last observation, or before the first.
        """
        if not self._marks:
            if not has_members and not has_had_members:
                return
            self._marks = [Mark(now_ms - min(max(0, unchanged_ms), LONG_IDLE_MS), 0)] * 2
            self.has_members = has_members
        has_changed = has_members != self.has_members
        if has_changed:
            changed_ms = max(self._marks[-1].at_ms, now_ms - max(0, unchanged_ms))
            self._advance(changed_ms)
            self._marks.append(self._marks[-1])
            self._drop_marks()
            self.has_members = has_members
        if has_changed or has_had_members:
            self._was_mostly_present = not has_members and self._is_mostly_present()
            self._reported_ms = None
        self._advance(now_ms)

    @property
    def is_known(self) -> bool:
        """Whether the group is known to have had members."""
        return bool(self._marks)

    def _advance(self, to_ms: float) -> None:
        at_ms, present_ms = self._marks[-1]
        self._marks[-1] = Mark(to_ms, present_ms + (to_ms - at_ms) * self.has_members)

    def _drop_marks(self) -> None:
        """Drop the marks that no verdict needs any more. Beyond the limit, drop the one with the closest neighbours."""
        marks = self._marks
        while marks[1].at_ms <= marks[-1].at_ms - DAY_MS:
            del marks[0]
        if len(marks) > MARKS_MAX:
            del marks[min(range(1, len(marks) - 2), key=lambda index: marks[index + 1].at_ms - marks[index - 1].at_ms)]

    def _is_mostly_present(self) -> bool:
        last = self._marks[-1]
        since_ms = max(self._marks[0].at_ms, last.at_ms - DAY_MS)
        present_ms = 0.0
        for earlier, later in pairwise(self._marks):
            if later.at_ms > max(since_ms, earlier.at_ms):
                share = (later.at_ms - max(since_ms, earlier.at_ms)) / (later.at_ms - earlier.at_ms)
                present_ms += share * (later.present_ms - earlier.present_ms)
        return present_ms > (last.at_ms - since_ms) / 2

    def is_gone(self, timeout_ms: int, now_ms: float) -> bool:
        """Whether the group is a service without members, and has not been reported as such for a day already."""
        if not self._was_mostly_present or not 0 < timeout_ms < self._marks[-1].present_ms:
            return False
        return self._reported_ms is None or now_ms - self._reported_ms < DAY_MS

    @property
    def is_reported(self) -> bool:
        return self._reported_ms is not None

    def note_report(self, now_ms: float) -> None:
        if self._reported_ms is None:
            self._reported_ms = now_ms

    # ---- topics

    def note_readers(self, group: Group | None, topics: Collection[str], wall_ms: int) -> None:
        """Note that these topics have readers, and forget the topics that have had none for too long to matter."""
        if not self._subscribed_at_ms and group is not None:
            self._subscribed_at_ms = _presumed_subscriptions(group)
        known = self._subscribed_at_ms | dict.fromkeys(topics, wall_ms)
        self._subscribed_at_ms = {name: at_ms for name, at_ms in known.items() if at_ms > wall_ms - LONG_IDLE_MS}
        self.last_topics = [name for name in self.last_topics if name in self._subscribed_at_ms]

    def forget_topics(self, names: Collection[str]) -> None:
        self.last_topics = [name for name in self.last_topics if name not in names]

    def has_left(self, group: Group, topic: str, wall_ms: int) -> bool:
        """Whether the group has offsets in the topic, but has had neither a subscriber nor a commit there for long."""
        since_ms = wall_ms - LONG_IDLE_MS
        commits = group.offsets.by_topic.get(topic)
        if not commits or any(commit.commit_timestamp_ms > since_ms for commit in commits.values()):
            return False
        if self._subscribed_at_ms:
            return self._subscribed_at_ms.get(topic, since_ms) <= since_ms
        if group.members:
            return topic not in (group.topics_in_use() or (topic,))
        return _presumed_subscriptions(group).get(topic, since_ms) <= since_ms

    # ---- copies

    def copy(self, now_ms: float) -> PresenceCopy | None:
        """Return what the next coordinator needs, or None if the group never had a member."""
        if not self._marks:
            return None
        return PresenceCopy(
            marks=[(round(at_ms - now_ms), round(present_ms)) for at_ms, present_ms in self._marks],
            has_members=self.has_members,
            was_mostly_present=self._was_mostly_present,
            reported_ms=None if self._reported_ms is None else round(self._reported_ms - now_ms),
            last_topics=list(self.last_topics),
            subscribed_at_ms=self._subscribed_at_ms,
        )

    def restore(self, copy: PresenceCopy, copied_ms: float) -> None:
        """Continue from a copy that was taken at the time `copied_ms` of this broker's clock."""
        self._marks = [Mark(copied_ms + at_ms, present_ms) for at_ms, present_ms in copy.marks]
        self.has_members = copy.has_members
        self._was_mostly_present = copy.was_mostly_present
        self._reported_ms = None if copy.reported_ms is None else copied_ms + copy.reported_ms
        self.last_topics = copy.last_topics
        self._subscribed_at_ms = copy.subscribed_at_ms


def _presumed_subscriptions(group: Group) -> dict[str, int]:
    """Return when the last members have left, for each topic that they have probably read.

    The log does not say which topics those are. So a topic counts unless the commits went on for long without it.
    """
    if group.members or group.protocol_type is None:
        return {}
    committed_ms = {
        name: max(commit.commit_timestamp_ms for commit in commits.values())
        for name, commits in group.offsets.by_topic.items()
    }
    since_ms = max(committed_ms.values(), default=0) - LONG_IDLE_MS
    return {name: group.state_since_ms for name, at_ms in committed_ms.items() if at_ms > since_ms}
