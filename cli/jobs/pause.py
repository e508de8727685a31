"""`kraft group pause` and `kraft group resume`, which set a queue's `share.paused`."""

import click

from cli.changes.configs import alter_configs
from cli.client.http_client import HttpClient
from cli.completion import complete_groups
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import command, current
from cli.terminal.plain_text import printable
from cli.terminal.rendering import print_document
from metadata.group_configs import SHARE_PAUSED


@command()
@click.argument("name", metavar="GROUP", shell_complete=complete_groups)
def pause(*, name: str) -> None:
    """Pause a queue: no worker gets new jobs until kraft group resume.

    Running jobs finish, and workers keep waiting. Producers and schedules continue. Waiting jobs expire only if their
    topic has its own retention.ms or a size limit.
    """
    _set_paused(name, is_paused=True)


@command()
@click.argument("name", metavar="GROUP", shell_complete=complete_groups)
def resume(*, name: str) -> None:
    """Resume a paused queue."""
    _set_paused(name, is_paused=False)


def _set_paused(name: str, *, is_paused: bool) -> None:
    invocation = current()
    client = HttpClient.of(invocation)
    # A pause outlasts its group, so it must be possible to end it without the group.
    if is_paused or client.api.get_group_config(name, SHARE_PAUSED)["value"] != "true":
        _check_queue(client, name)
    alter_configs(client, "group", name, [{"name": SHARE_PAUSED, "value": str(is_paused).lower()}])
    shown = printable(name)
    text = f"Paused queue {shown}. Its running jobs finish." if is_paused else f"Resumed queue {shown}."
    print_document(invocation, {"consumer_group_id": name, "is_paused": is_paused}, [text])


def _check_queue(client: HttpClient, name: str) -> None:
    """Raise Failure if the name is not a queue's. The cluster takes the setting for any name, also a mistyped one."""
    try:
        kind = client.api.using(retry=False).get_consumer_group(name)["type"]
    except Failure as failure:
        if failure.exit_code is ExitCode.NOT_FOUND:
            raise
        # In an incident, the setting must change even if the group's coordinator is down.
        current().notice(f"Could not check that {printable(name)} is a queue: {failure.message}")
        return
    if kind != "SHARE":
        raise Failure(f"{printable(name)} is a consumer group, and only a queue (a share group) can be paused")
