"""Deletes topics or consumer groups by name, one request each."""

from collections.abc import Callable, Iterable

import click

from cli.client.http_client import RequestFailure
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import current
from cli.terminal.plain_text import printable
from cli.terminal.rendering import print_rows


def delete_each(
    kind: str, names: Iterable[str], delete: Callable[[str], object], *, field: str, if_exists: bool
) -> None:
    """Call `delete` for each name and report the deletions. Stop at the first failure.

    `kind` is the noun for messages, such as "topic". `field` is the key of the name in JSON output. With `if_exists`, a
    name that does not exist is skipped.
    """
    invocation = current()
    deleted = []
    for name in names:
        try:
            delete(name)
        except RequestFailure as failure:
            if failure.outcome_is_unknown:
                message = f"{failure.message}; {kind} {name} may have been deleted: kraft {kind} list"
                raise Failure(message, failure.exit_code) from None
            if failure.exit_code is not ExitCode.NOT_FOUND or not if_exists:
                raise
            continue
        deleted.append({field: name})
        if not invocation.is_machine_readable:
            click.echo(f"Deleted {kind} {printable(name)}.")
    if invocation.is_machine_readable:
        print_rows(invocation, (), deleted)
