"""What a restore has done and what it has left undone, so that its report claims nothing else."""

from dataclasses import dataclass, field

from msgspec.structs import replace

from archive.checkpoints import Checkpoint
from cli.client.http_client import HttpClient
from cli.copying.checkpoint_texts import lines_text
from cli.copying.cluster_state import read_cluster_state
from cli.copying.left_groups import seek_commands
from cli.terminal.rendering import count


@dataclass
class RestoreOutcome:
    """The result of a restore that has run to its end."""

    attempted: Checkpoint
    """The part of the checkpoint that this run has tried to restore."""
    problems: list[str] = field(default_factory=list)
    """A message for each item that was not restored, except the groups."""
    refused_groups: dict[str, str] = field(default_factory=dict)
    """A message for each group whose offsets the cluster has refused, by group id."""
    has_only_groups: bool = False
    """Whether an earlier run has restored everything except the groups in `attempted`."""

    def restored(self, client: HttpClient) -> Checkpoint:
        """Return `attempted` without the groups, users and ACLs that the cluster has refused."""
        access = self.attempted.access
        if self.problems and access is not None and (present := read_cluster_state(client, is_whole=True).access):
            users = {name: user for name, user in access.users.items() if name in present.users}
            access = replace(access, users=users, acls=tuple({*access.acls} & {*present.acls}))
        groups = {key: offsets for key, offsets in self.attempted.groups.items() if key not in self.refused_groups}
        return replace(self.attempted, groups=groups, access=access)

    def failure_text(self, *, can_repeat: bool) -> str | None:
        """Return the message about the items that were not restored, or None if there are none.

        `can_repeat` says whether the same command sets the offsets of the refused groups later.
        """
        if not (lines := [*self.problems, *sorted(self.refused_groups.values())]):
            return None
        text = lines_text(f"{count(len(lines), 'item')} {'was' if len(lines) == 1 else 'were'} not restored", lines)
        if not self.refused_groups:
            return text
        repeat = f"run this again with --checkpoint {self.attempted.number}, or " if can_repeat else ""
        commands = "".join(f"\n  {command}" for command in seek_commands(self.attempted, self.refused_groups))
        lacks_memory = any("node.memory.bytes" in message for message in self.refused_groups.values())
        once = "the nodes have memory for the groups" if lacks_memory else "the groups are idle"
        return f"{text}\nkraft: once {once}, {repeat}set their offsets yourself:{commands}"
