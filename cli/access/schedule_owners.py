"""Warns of pending schedules that a change of users or rights concerns.

A schedule writes its record with its owner's rights. Without a warning, a missing right would show only when the record
is due, which may be months later.
"""

from collections import defaultdict
from collections.abc import Callable, Collection
from http import HTTPStatus
from shlex import quote
from typing import Final

import click

from cli.client.http_client import HttpClient, RequestFailure
from cli.terminal.failure import Failure
from cli.terminal.plain_text import printable
from cli.terminal.rendering import count
from kraft_log.api_types import OwnedSchedules

LINES_MAX: Final = 10


def warn_of_stranded_schedules(client: HttpClient, *, even_if_open: bool = False) -> bool:
    """Name the schedules whose owners may not write to their topics, and return whether there are any.

    While access control is off, those schedules work. They are then named only with `even_if_open`.
    """
    return _warn(
        client,
        lambda row: not row["may_write"],
        "These schedules write nothing while ACLs are enforced, because their owners may not write to their topics:",
        "Grant that permission, or give them a new owner",
        even_if_open=even_if_open,
    )


def warn_of_orphaned_schedules(client: HttpClient, deleted_users: Collection[str]) -> None:
    _warn(
        client,
        lambda row: row["owner"].removeprefix("User:") in deleted_users,
        "These schedules of deleted users write only while the ACLs allow it, or are not enforced:",
        "Cancel them, or give them a new owner",
        even_if_open=True,
    )


def _warn(
    client: HttpClient, is_concerned: Callable[[OwnedSchedules], bool], title: str, advice: str, *, even_if_open: bool
) -> bool:
    """Print the warning. A failed request only gets a line too, because the command's own work has succeeded."""
    found: defaultdict[tuple[str, str], list[OwnedSchedules]] = defaultdict(list)
    unconcerned_owners: set[str] = set()
    try:
        if even_if_open or client.api.get_access_control()["control"] != "off":
            for row in client.api.list_schedule_owners()["data"]:
                owner = row["owner"].removeprefix("User:")
                if is_concerned(row):
                    found[owner, row["topic_name"]].append(row)
                else:
                    unconcerned_owners.add(owner)
    except Failure as failure:
        # A user may not be allowed to look, or may just have deleted itself.
        expected = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)
        if not isinstance(failure, RequestFailure) or failure.status not in expected:
            click.echo(printable(f"The owners of schedules could not be checked: {failure.message}"), err=True)
    if not found:
        return False
    lines = [title]
    for (owner, topic), rows in sorted(found.items())[:LINES_MAX]:
        total = sum(row["pending_count"] for row in rows)
        ids = sorted(rows[0]["ids"])
        lines.append(
            f"  {count(total, 'schedule')} of {owner} in {topic}: {', '.join(ids + ['...'] * (total > len(ids)))}"
        )
    if len(found) > LINES_MAX:
        lines.append(f"  and those of {len(found) - LINES_MAX:,} more owners or topics")
    # The owner's working schedules must stay with it, because the new owner may lack the right to their topics.
    owner, topic = min(found)
    only = f" --topic {topic}" if owner in unconcerned_owners else ""
    lines.append(f"{advice}: kraft schedule transfer {quote(owner)}{only} --to USER")
    click.echo("\n".join(map(printable, lines)), err=True)
    return True
