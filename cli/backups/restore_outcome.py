"""What a restore has done and what it has left undone, so that its report claims nothing else."""

import tempfile
from dataclasses import dataclass, field
from typing import Final

import click
from msgspec.structs import replace

from archive.checkpoints import Checkpoint
from cli.backups.checkpoint_texts import lines_text, names_text
from cli.backups.cluster_state import read_cluster_state
from cli.backups.group_memory import needed_mib
from cli.backups.group_requests import group_text
from cli.backups.left_groups import seek_commands
from cli.backups.state_restore import GroupRefusal
from cli.client.http_client import HttpClient
from cli.terminal.rendering import count

COMMANDS_SHOWN_MAX: Final = 10


@dataclass
class RestoreOutcome:
    """The result of a restore that has run to its end."""

    attempted: Checkpoint
    """The part of the checkpoint that this run has tried to restore."""
    problems: list[str] = field(default_factory=list)
    """A message for each item that was not restored, except the groups."""
    refused_groups: dict[str, GroupRefusal] = field(default_factory=dict)
    """A message for each group whose offsets the cluster has refused, by group id."""
    has_only_groups: bool = False
    """Whether an earlier run has restored everything except the groups in `attempted`."""
    damaged: dict[str, str] = field(default_factory=dict)
    """A message for each topic that was not restored because a file is missing or damaged, by its original name."""

    def restored(self, client: HttpClient) -> Checkpoint:
        """Return `attempted` without the groups, users and ACLs that the cluster has refused."""
        access = self.attempted.access
        if self.problems and access is not None and (present := read_cluster_state(client, is_whole=True).access):
            users = {name: user for name, user in access.users.items() if name in present.users}
            access = replace(access, users=users, acls=tuple(set(access.acls) & set(present.acls)))
        groups = {key: offsets for key, offsets in self.attempted.groups.items() if key not in self.refused_groups}
        return replace(self.attempted, groups=groups, access=access)

    def failure_text(self, whole: Checkpoint, *, can_repeat: bool) -> str | None:
        """Return the message about the items that were not restored, or None if there are none.

        `whole` also has what earlier runs have restored. `can_repeat` says whether the same command sets the offsets of
        the refused groups later. The message fits on a screen, so a long list of commands is written to a file.
        """
        if not (total := len(self.damaged) + len(self.problems) + len(self.refused_groups)):
            return None
        unfit = {group_id for group_id, refusal in self.refused_groups.items() if refusal.lacks_memory}
        refused = sorted(self.refused_groups[group_id].message for group_id in self.refused_groups.keys() - unfit)
        lines = [*sorted(self.damaged.values()), *self.problems, *refused]
        text = lines_text(f"{count(total, 'item')} {'was' if total == 1 else 'were'} not restored", lines)
        if not self.refused_groups:
            return text
        if unfit:
            names = names_text([group_text(group_id) for group_id in sorted(unfit)])
            text += (
                f"\nkraft: the nodes have no memory for {count(len(unfit), 'group')}: {names}"
                f"\nkraft: the checkpoint's groups need nodes with about {needed_mib(whole):,} MiB "
                "(node.memory.bytes), and more if the cluster has other groups"
            )
        once = "you have restarted the nodes with that memory" if unfit else "the groups are idle"
        repeat = f"run this again with --checkpoint {self.attempted.number}, or " if can_repeat else ""
        commands = _offer(list(seek_commands(self.attempted, self.refused_groups)))
        return f"{text}\nkraft: once {once}, {repeat}set their offsets yourself{commands}"


def _offer(commands: list[str]) -> str:
    """Return the end of a sentence that has these commands, or that says where they are."""
    if len(commands) <= COMMANDS_SHOWN_MAX:
        return ":" + "".join(f"\n  {command}" for command in commands)
    script = "".join(f"{command}\n" for command in commands)
    try:
        with tempfile.NamedTemporaryFile(prefix="kraft-groups-", suffix=".sh", dir=".", delete=False) as file:
            file.write(script.encode())
    except OSError:  # the folder is read-only, as in many containers
        click.echo(script, err=True, nl=False)
        return " with the commands above"
    return f" with the {len(commands):,} commands in {file.name}"
