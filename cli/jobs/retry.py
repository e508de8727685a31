"""`kraft group retry`: turn the original records of dead letters into jobs again, or discard the letters."""

import re
import time
from typing import Final

import click

from cli.client.absolute_changes import cursor_of_all_letters
from cli.client.completion import complete_groups
from cli.client.http_client import HttpClient
from cli.local.data_directory import ADMIN
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import Invocation, command, current
from cli.terminal.plain_text import printable
from cli.terminal.rendering import Column, Columns, count, print_rows
from kraft_log.api_types import ChosenLetter, DeadLetter, FetchedData, RetryRequest, RetryResponse
from kraft_log.core.session import CALLS

CHOSEN_MAX: Final = 1_000
SHOWN_LENGTH_MAX: Final = 40
ANSWER_S: Final = 30.0
SPACE_PAUSE_S: Final = 0.5
SPACE_WAIT_S: Final = 15.0
"""The command gives up if the queue has been too full to take back any letter's job for this long."""
_LETTER: Final = re.compile(r"(?:(\d{1,9}):)?(\d{1,18})", re.ASCII)


def letter_name(letter: DeadLetter | ChosenLetter) -> str:
    return f"{letter['partition_id']}:{letter['offset']}" if letter["partition_id"] else str(letter["offset"])


def _content_text(part: FetchedData | None) -> str | None:
    if part is None:
        return None
    text = str(part["data"]) if part["type"] == "STRING" else f"base64:{part['data']}"
    return text if len(text) <= SHOWN_LENGTH_MAX else f"{text[:SHOWN_LENGTH_MAX]}..."


def _time_text(time_ms: int | None) -> str | None:
    return None if time_ms is None else time.strftime("%Y-%m-%d %H:%M:%S %z", time.localtime(time_ms // 1000))


_COLUMNS: Final[Columns[DeadLetter]] = (
    Column("LETTER", letter_name),
    Column("TOPIC", lambda row: row["job_topic_name"]),
    Column("PARTITION", lambda row: row["job_partition_id"]),
    Column("OFFSET", lambda row: row["job_offset"]),
    Column("DELIVERIES", lambda row: row["delivery_count"], spare=1),
    Column("REASON", lambda row: row["reason"]),
)
_CONTENT_COLUMNS: Final[Columns[DeadLetter]] = (
    Column("KEY", lambda row: _content_text(row["key"]), spare=2),
    Column("VALUE", lambda row: _content_text(row["value"])),
    Column("FAILED", lambda row: _time_text(row["failure_timestamp"]), wide=True),
    Column("WORKER", lambda row: row["worker"], wide=True),
)


@command()
@click.argument("name", metavar="GROUP", shell_complete=complete_groups)
@click.argument("letters", metavar="[LETTER...]", nargs=-1)
@click.option(
    "--dry-run", is_flag=True, help="Only list the waiting dead letters, with the reason why each job failed."
)
@click.option(
    "--discard",
    is_flag=True,
    help="Discard the dead letters instead. Their records stay in the dead-letter queue.",
)
def retry(*, name: str, letters: tuple[str, ...], dry_run: bool, discard: bool) -> None:
    """Retry a queue's dead letters: all, or those that you name. Its workers may keep running.

    \b
      kraft group retry senders --dry-run
      kraft group retry senders
      kraft group retry senders 3 17

    Name a LETTER by its offset in the dead-letter queue, or by PARTITION:OFFSET. The original record becomes a job of
    this group again, and gets the full number of deliveries. Nothing is written to any topic.

    If a dead letter can't be retried, for example because its record is gone, the command lists and keeps it, and exits
    with code 1. After an interruption, run the command again.
    """  # noqa: D301 - click's mark for "keep these lines"
    invocation, chosen = current(), [_parse_letter(text) for text in dict.fromkeys(letters)]
    if len(chosen) > CHOSEN_MAX:
        raise click.UsageError(f"Name up to {CHOSEN_MAX} dead letters at once.")
    client = HttpClient.of(invocation)
    if dry_run:
        _list(invocation, client, name, chosen)
        return
    if discard and not chosen:
        invocation.confirm(f"Discard all dead letters of {printable(name)}? They can't be retried afterwards.")
    request: RetryRequest = {"discard": discard, "letters": chosen or None}
    if not chosen:
        request["cursor"] = cursor_of_all_letters(client, name, discard=discard)
    cleared_count, kept, last = _send_all(client, name, request)
    _print_letters(invocation, kept)
    done = f"{'Discarded' if discard else 'Retrying'}: {count(cleared_count, 'dead letter')}."
    invocation.notice(f"{done} Still waiting: {last['dead_count']}.")
    _check_rest(printable(name), kept, last, is_all=not chosen)


def _parse_letter(text: str) -> ChosenLetter:
    if (match := _LETTER.fullmatch(text)) is None:
        raise click.UsageError(f"{printable(text)}: expected a LETTER as --dry-run lists them, such as 17 or 2:17.")
    return {"offset": int(match[2]), "partition_id": int(match[1] or 0)}


def _list(invocation: Invocation, client: HttpClient, group: str, chosen: list[ChosenLetter]) -> None:
    page = client.api.list_share_group_dead_letters(group)
    letters = page["letters"]
    while page["cursor"] is not None:
        page = client.api.list_share_group_dead_letters(group, cursor=page["cursor"])
        letters += page["letters"]
    names = set(map(letter_name, chosen))
    letters = [letter for letter in letters if not names or letter_name(letter) in names]
    _print_letters(invocation, letters)
    login = client.server.access.login
    # Older nodes do not say whether they filter.
    if page.get("is_filtered", login is not None) and (login is None or login.user != ADMIN):
        hidden = "Dead letters of topics that you may not describe are not shown."
        invocation.notice(
            f"{'Dry run: nothing was changed.' if letters else 'No dead letters are visible to you.'} {hidden}"
        )
    else:
        invocation.notice("Dry run: nothing was changed." if letters else "No dead letters are waiting.")


def _send_all(client: HttpClient, group: str, request: RetryRequest) -> tuple[int, list[DeadLetter], RetryResponse]:
    """Send the retry request page by page, until all letters are handled or the queue stays full.

    Return how many letters were retried or discarded, the letters that had to be kept, and the last answer.
    """
    cleared_count, kept, progress_s = 0, [], time.monotonic()
    is_absolute = bool(request["letters"] or request["cursor"])
    while True:
        call = CALLS.retry_share_group_dead_letters(group, request)
        answer = client.ask(call._replace(wait_s=ANSWER_S), repeatable=is_absolute)
        cleared_count += answer["cleared_count"]
        kept += answer["kept"]
        if answer["cleared_count"] or not answer["waits_for_space"]:
            progress_s = time.monotonic()
        if answer["cursor"] is None or time.monotonic() - progress_s > SPACE_WAIT_S:
            return cleared_count, kept, answer
        request = request | {"cursor": answer["cursor"]}
        if answer["waits_for_space"]:
            time.sleep(SPACE_PAUSE_S)


def _print_letters(invocation: Invocation, letters: list[DeadLetter]) -> None:
    if letters or invocation.is_machine_readable:
        has_problems = any(letter["problem"] for letter in letters)
        problem = Column[DeadLetter]("KEPT-BECAUSE", lambda row: row["problem"])
        columns = [*_COLUMNS, *(one for one in _CONTENT_COLUMNS if any(one.text(row) != "-" for row in letters))]
        print_rows(invocation, [*columns, problem] if has_problems else columns, letters)


def _check_rest(group: str, kept: list[DeadLetter], last: RetryResponse, *, is_all: bool) -> None:
    """Raise Failure unless every requested letter was retried or discarded."""
    if last["waits_for_space"]:
        problem = "a partition has as many unfinished jobs as share.partition.max.record.locks allows"
        raise Failure(f"{problem}: let workers finish them, then run this again", ExitCode.CONFLICT)
    if kept:
        advice = (
            f"`kraft consume {last['topic_name']} --from-beginning` shows them, `kraft group retry {group} --discard "
            f"LETTER` discards one, and `kraft topic trim {last['topic_name']}` deletes those that the group "
            "does not know"
        )
        raise Failure(f"{count(len(kept), 'dead letter')} kept: {advice}", ExitCode.FAILURE)
    if is_all and last["dead_count"]:
        current().notice(
            f"Those are new, or have left {last['topic_name']}: `kraft group retry {group} --dry-run` lists the new "
            "ones, and --discard ends the count of the others."
        )
