"""What the groups of one coordinator share. Pure."""

from collections.abc import Callable

from broker.configuration.part_settings import GroupSettings
from broker.coordination.effects import Effects, Now
from broker.groups.group import Deadline, Group
from broker.groups.journal import Journal
from metadata.image import Image


class GroupContext:
    def __init__(self, settings: GroupSettings, image: Callable[[], Image]) -> None:
        self.settings = settings
        self.image = image
        self.effects: Effects[Deadline] = Effects()
        self.journal = Journal(self.effects)
        self.groups: dict[str, Group] = {}

    def number(self, group_id: str, name: str, default: int) -> int:
        """The value in force of a group's setting; `default` is this node's."""
        configs = self.image().group_configs.get(group_id)
        return default if configs is None else int(configs.get(name, default))

    def install(self, group: Group) -> None:
        """Add a group, or put it in the place of another kind with its offsets; the caller writes the records.

        The former group goes on if the write is refused.
        """
        group_id, former = group.group_id, self.groups.get(group.group_id)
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
            self.journal.when_appended(lambda refusal: None if refusal else former.retire())
