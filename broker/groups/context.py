"""The state that all groups of one coordinator share. Pure."""

from collections.abc import Callable

from broker.configuration.part_settings import GroupSettings
from broker.coordination.effects import Effects, Now
from broker.groups.group import Deadline, Group, GroupNote
from broker.groups.journal import Journal
from metadata.image import Image


class GroupContext:
    """Gives each group of a coordinator the settings, the image, the effects, the journal and the table of groups."""

    def __init__(self, settings: GroupSettings, image: Callable[[], Image]) -> None:
        self.settings = settings
        self.image = image
        self.effects: Effects[Deadline] = Effects()
        self.journal = Journal(self.effects)
        self.groups: dict[str, Group] = {}
        self.on_note: Callable[[GroupNote], None] = lambda _: None
        self.admits: Callable[[str], bool] = lambda _: True
        """Returns whether the node has memory for a new group with this id (L10)."""
        self.resized: set[str] = set()
        """The ids of the groups that may have appeared, changed or gone since the last call of `memory_bytes`."""
        self._counted_bytes: dict[str, int] = {}
        self._memory_bytes = 0

    def memory_bytes(self) -> int:
        """Return the estimated memory of all groups. Only the groups in `resized` are counted again."""
        for group_id in self.resized:
            self._memory_bytes -= self._counted_bytes.pop(group_id, 0)
            if (group := self.groups.get(group_id)) is not None:
                self._counted_bytes[group.group_id] = size_bytes = group.memory_bytes()
                self._memory_bytes += size_bytes
        self.resized.clear()
        return self._memory_bytes

    def note_when_appended(self, note: GroupNote) -> None:
        """Report a change that the caller writes to the journal, unless the log refuses it and so it is undone."""
        self.journal.write(())
        self.journal.when_appended(lambda refusal: None if refusal else self.on_note(note))

    def number(self, group_id: str, name: str, default: int) -> int:
        """Return the group's own value of the integer setting `name`, or `default` if the group has not set it."""
        configs = self.image().group_configs.get(group_id)
        return default if configs is None else int(configs.get(name, default))

    def install(self, group: Group) -> None:
        """Add a group to the coordinator. If a group of another kind has the id, replace it and take over its offsets.

        The caller must write the new group's records to the journal. If the log refuses that write, the new group is
        removed and the former group goes on.
        """
        group_id = group.group_id
        former = self.groups.get(group.group_id)
        self.groups[group_id] = group

        def undo(now: Now) -> None:
            if former is None:
                del self.groups[group_id]
            else:
                self.groups[group_id] = former
                former.start_sessions(now)

        self.journal.write((), undo)
        if former is not None:
            group.offsets = former.offsets
            group.is_reported = former.is_reported
            self.journal.when_appended(lambda refusal: None if refusal else former.retire())
