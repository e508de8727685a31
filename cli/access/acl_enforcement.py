"""`kraft acl enforce`: whether the cluster applies the ACLs, and what it refuses or would refuse."""

from http import HTTPStatus
from typing import Final, Literal

import click

from cli.access.acl_words import Resource, wanted_text
from cli.access.schedule_owners import warn_of_stranded_schedules
from cli.changes.questions import (
    confirm_changes,
)
from cli.client.http_client import HttpClient, RequestFailure
from cli.terminal.failure import Failure
from cli.terminal.invocation import command, current
from cli.terminal.partial_results import check_complete, unanswered_in
from cli.terminal.plain_text import printable
from cli.terminal.rendering import Column, Columns, count, print_document, table_lines
from kraft_log.api_types import AccessControlData, Refusal
from kraft_log.core.requests.session import CALLS

Control = Literal["off", "report", "on"]
MEANINGS: Final = {
    "off": "Access control is off: every client may do everything.",
    "report": "Access control reports: every client may do everything, and nodes log what they would refuse.",
    "on": "Access control is on: clients may do what an ACL allows.",
}


def _wanted_text(refusal: Refusal) -> str:
    return wanted_text(refusal["operation"], Resource(refusal["resource_type"], refusal["name"], "LITERAL"))


_COLUMNS: Final[Columns[Refusal]] = (
    Column("USER", lambda row: row["principal"].removeprefix("User:")),
    Column("HOST", lambda row: row["host"]),
    Column("WANTED TO", _wanted_text),
    Column("TIMES", lambda row: row["count"]),
)


@command()
@click.argument("control", metavar="[off|report|on]", type=click.Choice(list(MEANINGS)), required=False)
@click.option("--force", is_flag=True, help="Enforce the ACLs even if you would lose the permission to turn them off.")
def enforce(*, control: Control | None, force: bool) -> None:
    """Set whether the cluster enforces the ACLs. Without an argument, show the current mode and recent refusals.

    \b
      off      every client may do everything
      report   the same, but nodes log what they would refuse
      on       clients may do what an ACL allows, and nothing else

    Begin with report. Grant the missing permissions until this command lists no more refusals, and then switch to on.
    The mode that you set holds on all nodes, whatever their files say. The command asks every node, and names each
    access setting in which they differ.
    """  # noqa: D301 - click's mark for "keep these lines"
    if force and control is None:
        raise click.UsageError("--force needs the mode to set: kraft acl enforce on --force.")
    invocation = current()
    client = HttpClient.of(invocation)
    found = client.api.get_access_control()
    # The schedules are looked at before the switch, after which this user may not see them any more.
    if control == "on":
        warn_of_stranded_schedules(client, even_if_open=True)
    if control is not None:
        confirm_changes(client, f"Set access control to {control}", [CALLS.update_access_control({"control": control})])
        found = _set(client, control, force=force)
    problems, unchecked = _compare_nodes(client, found)
    document = {
        "control": found["control"],
        "acls_count": found["acls_count"],
        "refusals": found["refusals"],
        "problems": problems,
        "unchecked": unchecked,
    }
    remarks = [*(f"Problem: {text}" for text in problems), *(f"Not checked: {text}" for text in unchecked)]
    print_document(invocation, document, [*_lines(found), *map(printable, remarks)])
    if control in (None, "report"):
        warn_of_stranded_schedules(client)
    if control is None:
        check_complete(unanswered_in(found))


def _compare_nodes(client: HttpClient, state: AccessControlData) -> tuple[list[str], list[str]]:
    """Return how the nodes differ, and what was not checked. After a switch, the user may have lost its permissions."""
    from cli.node_settings.access_settings import check_access  # noqa: PLC0415 - slow to import

    try:
        return check_access(client, client.api.using(retry=False).get_health(limit=0), state)
    except Failure as failure:
        return [], [f"whether the nodes differ: {failure.problem}"]


def _set(client: HttpClient, control: Control, *, force: bool) -> AccessControlData:
    try:
        return client.api.update_access_control({"control": control, "force": force})
    except RequestFailure as failure:
        if failure.status != HTTPStatus.CONFLICT:
            raise
        raise Failure(f"{failure.message}; add --force to enforce them anyway", failure.exit_code) from None


def _lines(found: AccessControlData) -> list[str]:
    refusals = found["refusals"]
    lines = [MEANINGS[found["control"]], f"{count(found['acls_count'], 'ACL')}: kraft acl list"]
    if refusals:
        title = "Recently refused:" if found["control"] == "on" else "Would have been refused recently:"
        rows = [[column.text(row) for column in _COLUMNS] for row in refusals]
        lines += ["", title, *table_lines([column.heading for column in _COLUMNS], rows)]
    return lines
