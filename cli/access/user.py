"""`kraft user`: create, list and delete users, and set their passwords.

Invariant: a new password is never an argument, because other users of the machine could see it there. It comes from a
prompt, a file or stdin. Or it is chosen at random and printed once, as the only output on stdout.
"""

import contextlib
import secrets
import shlex
import sys
from functools import partial
from pathlib import Path
from typing import Final

import click

from cli.access.schedule_owners import warn_of_orphaned_schedules
from cli.changes.deletion import delete_each
from cli.changes.questions import (
    confirm_changes,
    confirm_loss,
)
from cli.client.bootstrap import keep_password
from cli.client.http_client import HttpClient
from cli.client.login import read_password_file
from cli.completion import complete_users
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import Invocation, command, current
from cli.terminal.lazy_group import LazyGroup
from cli.terminal.output import print_data
from cli.terminal.rendering import Column, Columns, count, print_document, print_rows
from kraft_log.core.access.saved_text import NotTextError, decode_text, encoding_of
from kraft_log.core.access.secret import Secret
from kraft_log.core.requests.session import CALLS

COMMANDS: Final = {
    "create": ("cli.access.user:create", "Create a user with a password."),
    "list": ("cli.access.user:list_all", "List the users."),
    "password": ("cli.access.user:password", "Replace a user's password."),
    "delete": ("cli.access.user:delete", "Delete users."),
}
COLUMNS: Final[Columns[dict[str, object]]] = (
    Column("USER", lambda row: row["user_name"]),
    Column("MECHANISMS", lambda row: row["mechanisms"]),
)
RANDOM_BYTES: Final = 24
STDIN: Final = "-"
CLIENT_FILES: Final = ("client.properties", "kraft-hosts/client.properties")

new_password_options = (
    click.option(
        "--new-password-file",
        "file",
        metavar="FILE",
        help="Read the new password from the first line of FILE, or from stdin if FILE is -.  [default: ask for it]",
    ),
    click.option(
        *("--random", "is_random"),
        is_flag=True,
        help="Generate a random password and print it. It is shown only once.",
    ),
)


@click.group(cls=LazyGroup, lazy=COMMANDS)
def user() -> None:
    """Create, list and delete the users who may log in."""


@command()
@click.argument("name")
@new_password_options[0]
@new_password_options[1]
def create(*, name: str, file: str | None, is_random: bool) -> None:
    """Create a user, who can log in at once on every listener with authentication.

    The user may do nothing until you grant permissions with kraft acl grant, unless access control is off.
    """
    invocation = current()
    client = HttpClient.of(invocation)
    chosen = _new_password(invocation, name, file=file, is_random=is_random)
    _mention_spaces(invocation, chosen)
    client.api.create_user({"user_name": name, "password": chosen})
    _report(invocation, name, f"Created user {name}", chosen if is_random else None)
    _mention_acls(invocation, client, name, "Found")


@command()
@click.argument("name", shell_complete=complete_users)
@new_password_options[0]
@new_password_options[1]
def password(*, name: str, file: str | None, is_random: bool) -> None:
    """Replace a user's password, for all mechanisms at once."""
    invocation = current()
    client = HttpClient.of(invocation)
    chosen = _new_password(invocation, name, file=file, is_random=is_random)
    _mention_spaces(invocation, chosen)
    confirm_changes(client, f"Change the password of {name}", [CALLS.update_user_password(name, {"password": ""})])
    client.api.update_user_password(name, {"password": chosen})
    keep_password(client.server, name, chosen)
    _report(invocation, name, f"Changed the password of {name}", chosen if is_random else None)
    _mention_stale_files(invocation, name, chosen)


def _mention_stale_files(invocation: Invocation, name: str, password: str) -> None:
    """Print which client properties files still have the user's old password.

    It checks the file of `--command-config`, and the files that `kraft` usually writes.
    """
    from cli.client.client_properties import read_client_properties  # noqa: PLC0415 - slow to import

    usual = [Path(file) for file in (invocation.command_config, *CLIENT_FILES) if file is not None]
    stale = []
    for path in {path.absolute(): path for path in usual if path.is_file()}.values():
        with contextlib.suppress(Failure):
            found = read_client_properties(path)
            stale += [str(path)] if found.user == name and found.password != password else []
    if stale:
        invocation.notice(f"kraft: the old password is still in {' and '.join(stale)}: write the new one there.")
    else:
        invocation.notice(f"Clients of {name} need the new password, also in files of kraft client-config.")


@command("list", only_prints=True)
def list_all() -> None:
    """List the users and their SASL mechanisms."""
    invocation = current()
    rows = HttpClient.of(invocation).api.list_users()["data"]
    if invocation.quiet and not invocation.is_machine_readable:
        for row in rows:
            print_data(row["user_name"])
        return
    shown: list[dict[str, object]] = [{"user_name": row["user_name"], "mechanisms": row["mechanisms"]} for row in rows]
    print_rows(invocation, COLUMNS, shown)


@command()
@click.argument("names", metavar="NAME...", nargs=-1, required=True, shell_complete=complete_users)
@click.option("--if-exists", is_flag=True, help="Succeed if a user does not exist.")
@click.option("--keep-rules", is_flag=True, help="Keep the ACLs and quotas, for a token or a certificate of that name.")
@click.option("--force", is_flag=True, help="Delete even the user that you are logged in as.")
def delete(*, names: tuple[str, ...], if_exists: bool, keep_rules: bool, force: bool) -> None:
    """Delete users, with their quotas and the ACLs that allow them something. ACLs that deny stay."""
    invocation = current()
    client = HttpClient.of(invocation)
    login = client.server.access.login
    deletions = [CALLS.delete_user(name, keep_rules=keep_rules or None) for name in names]
    if login is not None and login.user in names:
        if not force:  # the node would refuse it too, but only after the users before it are deleted
            problem = f"{login.user} would be locked out, as you are logged in as that user"
            raise Failure(f"{problem}: let another administrator delete it, or add --force", ExitCode.CONFLICT)
        confirm_loss(client, f"Delete {login.user}, the user that you are logged in as?", deletions)
        names = (*(name for name in names if name != login.user), login.user)  # its deletion ends the login
    else:
        confirm_changes(client, f"Delete {', '.join(names)}", deletions)
    delete_user = partial(client.api.delete_user, keep_rules=keep_rules or None, force=force or None)
    delete_each("user", names, delete_user, field="user_name", if_exists=if_exists)
    for name in () if keep_rules else names:
        _mention_acls(invocation, client, name, "Kept")
    warn_of_orphaned_schedules(client, names)


def _mention_acls(invocation: Invocation, client: HttpClient, name: str, verb: str) -> None:
    """Print a notice if ACLs name this user, who has just been created or deleted."""
    with contextlib.suppress(Failure):  # the command's own work has succeeded, and may have ended its login
        if acls := client.api.using(retry=False).list_acls(principal=f"User:{name}")["data"]:
            invocation.notice(f"{verb} {count(len(acls), 'ACL')} for this name: kraft acl list {shlex.quote(name)}")


def _new_password(invocation: Invocation, name: str, *, file: str | None, is_random: bool) -> Secret:
    if is_random:
        if file is not None:
            raise click.UsageError("--random and --new-password-file can't be combined.")
        if invocation.is_machine_readable:
            raise click.UsageError("--random prints the password as text: leave out --format.")
        return Secret(secrets.token_urlsafe(RANDOM_BYTES))
    if file == STDIN:
        try:
            read = sys.stdin.buffer.readline()
            read += sys.stdin.buffer.read() if encoding_of(read) != "utf-8" else b""  # there a newline is longer
            line = decode_text(read).partition("\n")[0]
        except NotTextError:
            raise Failure("the password on stdin is not UTF-8") from None
        if not line:
            raise Failure("no password on stdin")
        return Secret(line)
    if file is not None:
        return read_password_file(Path(file))
    if not (sys.stdin.isatty() and sys.stderr.isatty()):
        raise Failure(
            "there is no terminal to ask for the new password: use --new-password-file FILE, - for stdin, or --random",
            ExitCode.USAGE,
        )
    return Secret(click.prompt(f"New password of {name}", hide_input=True, confirmation_prompt="Again", err=True))


def _mention_spaces(invocation: Invocation, password: str) -> None:
    if password != password.strip():
        invocation.notice("kraft: the password begins or ends with a space, which is part of it.")


def _report(invocation: Invocation, name: str, done: str, shown_password: str | None) -> None:
    if shown_password is None:
        print_document(invocation, {"user_name": name}, [f"{done}."])
        return
    invocation.notice(f"{done}. The password, which is shown only now:")
    click.echo(shown_password)
