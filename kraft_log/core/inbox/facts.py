"""What an inbox knows of a partition beside its position, and what the group's commit means for that. No I/O.

An inbox marks its commits. A commit with the mark that is ahead of the position shows a restore of the database. A
commit without it shows another consumer, and only an operator knows what that one has done.

Invariant (P11): a record that is applied again adds no outbox row that leaves unasked.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal, NamedTuple

from kraft_log.core.inbox.marks import Mark, Trouble, mark_in, metadata_of

if TYPE_CHECKING:
    from kraft_log.core.inbox.pages import Position

RepeatKind = Literal["reset", "restore"]


class Commit(NamedTuple):
    offset: int
    mark: Mark | None

    @classmethod
    def of(cls, offset: int, metadata: str) -> Commit:
        return cls(offset, mark_in(metadata))

    @property
    def metadata(self) -> str:
        return "" if self.mark is None else metadata_of(self.mark)


class Facts(NamedTuple):
    """The defaults hold for a position that has no stored facts, as one that an earlier release has created."""

    chosen_ms: int = 0
    """When `start`, `resume` or `reset` has last set the position. It overrules the marks with an earlier time."""
    overruled_offset: int | None = None
    """Up to where that choice overrules a commit without a mark, until the inbox has replaced that commit."""
    first_topic_id: str | None = None
    """The log in which the inbox has begun. None means that of the position."""
    first_offset: int = 0
    adopted_offset: int = 0
    """Where the inbox has taken over from a consumer. A backup from before that has the effects up to there."""
    has_lost_records: bool = False
    """Whether an operator has continued the partition after the loss of records that it had applied."""
    repeat_topic_id: str | None = None
    """The log to which the following offsets belong."""
    reset_end: int | None = None
    """The records below it were applied before a reset, except for the `unapplied_offsets`."""
    reset_loss_mark: int = 0
    """The topic's mark at that reset. After a further log loss, these offsets may have other records."""
    unapplied_offsets: frozenset[int] = frozenset()
    restored_end: int | None = None
    """The records below it may have been applied in transactions that the database has lost."""

    def in_log(self, topic_id: str | None) -> Facts:
        """Return the facts without the offsets of repeats in another log."""
        if topic_id == self.repeat_topic_id:
            return self
        return self.without_repeats()._replace(repeat_topic_id=topic_id)

    def without_repeats(self) -> Facts:
        return self._replace(reset_end=None, reset_loss_mark=0, unapplied_offsets=frozenset(), restored_end=None)

    @property
    def repeat_end(self) -> int:
        return max(self.reset_end or 0, self.restored_end or 0)

    def repeat_kind(self, offset: int) -> RepeatKind | None:
        """Return why the record at this offset is applied again, or None. `restore` also stands for not knowing."""
        if offset < (self.reset_end or 0) and offset not in self.unapplied_offsets:
            return "reset"
        return "restore" if offset < (self.restored_end or 0) else None

    def at_loss_mark(self, loss_mark: int, offset: int) -> Facts:
        """Return the facts for a rebuild that has come to this offset. After a log loss, its rest is in doubt."""
        if loss_mark <= self.reset_loss_mark or offset >= (self.reset_end or 0):
            return self
        return self._replace(reset_end=offset, restored_end=self.repeat_end)

    def commit_at(self, position: Position, database_id: str, trouble: Trouble) -> Commit:
        offset = position.offset or 0
        reached = max(offset, self.in_log(position.topic_id).repeat_end)
        beginning = self.chosen_ms, self.first_offset, self.adopted_offset
        return Commit(offset, Mark(database_id, position.topic_id, *beginning, reached, trouble))

    def after_seeing(self, commit: Commit, position: Position) -> Facts:
        """Return the facts with what one of the inbox's own commits shows. It must be older than the position."""
        mark = commit.mark
        if mark is None or mark.topic_id is None:
            return self
        # A resume leaves the log open until the next read, so a backup of that time has a position without one.
        is_since_resume = self.overruled_offset is not None and mark.chosen_ms >= self.chosen_ms
        if mark.topic_id != position.topic_id and not (position.topic_id is None and is_since_resume):
            return self
        known = self.in_log(mark.topic_id)
        offset = position.offset or 0
        reaches_further = mark.reached > max(offset, known.repeat_end)
        if mark.chosen_ms < self.chosen_ms:  # only a reset wants to know how far the inbox had come before it
            is_restored = reaches_further and known.reset_end is not None
            seen = self
        else:
            is_restored = reaches_further or commit.offset > offset
            seen = self._replace(overruled_offset=None, chosen_ms=mark.chosen_ms)
        if not is_restored or mark.reached <= (known.restored_end or 0):
            return seen
        return seen.in_log(mark.topic_id)._replace(restored_end=mark.reached)

    def ends_overruling(self, commit: Commit, position: Position) -> bool:
        """Return whether this commit of the inbox has replaced the one that a choice overrules."""
        return self.overruled_offset is not None and self.after_seeing(commit, position).overruled_offset is None

    def is_overtaken_by(self, commit: Commit, position: Position) -> bool:
        """Return whether another consumer has committed beyond the position, and no choice has overruled that."""
        return commit.mark is None and commit.offset > max(position.offset or 0, self.overruled_offset or 0)
