"""Tells the operator which settings of groups a restore of some topics has left out.

Such a restore changes no group setting, because the group may be working on other topics. But a queue without its
pause, its rate limit or its dead-letter topic behaves differently, so the restore must not be silent about them.
"""

import click

from archive.checkpoints import GROUP_SETTINGS, Checkpoint, group_settings_of, read_checkpoint
from archive.store import Store
from cli.backups.checkpoint_texts import names_text
from cli.backups.group_requests import config_command
from cli.terminal.plain_text import printable


async def note_left_out_settings(store: Store, restored: Checkpoint, *, is_selection: bool) -> None:
    """Print a `kraft group config` command for each restored group whose settings were left out, also with --quiet.

    With `is_selection`, `restored` is only the part of the stored checkpoint that `--topics` has selected.
    """
    if not restored.groups:
        return
    stored = await read_checkpoint(store, restored.number) if is_selection else restored
    if GROUP_SETTINGS not in stored.sections and stored.access is None:
        queues = sorted(
            name for name, offsets in restored.groups.items() if any(committed.queue for committed in offsets)
        )
        if queues:
            problem = "a backup of some topics has no settings of queues, such as a pause or a rate limit"
            click.echo(
                f"kraft: {problem}; check these with kraft group config: {printable(names_text(queues))}", err=True
            )
    elif is_selection:
        settings = group_settings_of(stored)
        if commands := [config_command(name, settings[name]) for name in sorted(restored.groups) if settings.get(name)]:
            heading = "kraft: --topics changes no settings of groups and queues. To restore those of the backup, run:"
            click.echo("\n  ".join([heading, *commands]), err=True)
