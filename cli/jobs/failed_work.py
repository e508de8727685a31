"""The commands that list, retry and drop failed work, which `kraft outbox` and `kraft inbox` share."""

import datetime as dt
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple

import click
import msgspec

from cli.jobs.failure_filters import filter_options, time_text
from cli.jobs.service_calls import call_service
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import command, current
from cli.terminal.output import print_data
from cli.terminal.plain_text import printable
from cli.terminal.rendering import Column, Columns, count, print_document, print_rows
from kraft_log.core.hosting.messages import Service
from kraft_log.failed_work import FailureSummary

Document = dict[str, Any]

LISTED_COUNT: Final = 100
_SUMMARY_COLUMNS: Final[Columns[Document]] = (
    Column("COUNT", lambda row: row["count"]),
    Column("STATUS", lambda row: row["status"]),
    Column("KIND", lambda row: row["kind"]),
    Column("FIRST", lambda row: time_text(row["first_timestamp"]), spare=2),
    Column("LAST", lambda row: time_text(row["last_timestamp"]), spare=1),
    Column("EXAMPLE", lambda row: row["example"], wide=True),
)


class FailedWork(NamedTuple):
    """What differs between an outbox's failed rows and an inbox's parked records."""

    service: Service
    noun: str
    """What one of them is called, such as `parked record`."""
    statuses: Mapping[str, str]
    """The statuses that an option selects, each with the end of that option's help."""
    listed_type: type
    """What the service's list has."""
    document_of: Callable[[Any], Document]
    columns: Columns[Document]
    loss: str
    """What a drop does."""
    risks: Mapping[str, str]
    """Why a retry of those with a status needs a confirmation."""


class _Choice(NamedTuple):
    """What a command line selects."""

    work: FailedWork
    name: str
    chosen: str | list[str]
    filters: dict[str, object]

    @classmethod
    def of(
        cls, work: FailedWork, name: str, ids: Sequence[str], given: Mapping[str, Any], *, needs_one: bool
    ) -> "_Choice":
        words = [word for word in ("all", *work.statuses) if given.get(word)]
        filters = {option: given[option] for option in ("kind", "reason", "key") if given[option] is not None}
        for option in ("since", "until"):
            if given[option] is not None:
                filters[option] = dt.datetime.fromtimestamp(0, dt.UTC) + dt.timedelta(milliseconds=given[option])
        options = ", ".join(_option_of(word) for word in ("all", *work.statuses))
        if len(words) > 1 or (ids and (words or filters)):
            raise click.UsageError(f"An ID does not go with filters, and only one of {options} can be given.")
        if needs_one and not (ids or words or filters):
            raise click.UsageError(f"Give ids, a filter such as --reason, or one of {options}.")
        return cls(work, name, list(dict.fromkeys(ids)) or next(iter(words), "all"), filters)

    def call(self, result_type: Any, method: str, *arguments: object) -> Any:
        return call_service(self.work.service, self.name, result_type, method, *arguments, **self.filters)

    @property
    def none_text(self) -> str:
        is_all = self.chosen == "all" and not self.filters
        hint = " --kind needs a whole kind as --summary shows it, and --reason only a part." * ("kind" in self.filters)
        return f"There is no {self.work.noun}." if is_all else f"No {self.work.noun} matches.{hint}"


def _option_of(word: str) -> str:
    return f"--{word.replace('_', '-')}"


def _with_options(work: FailedWork, verb: str, function: Callable[..., None], text: str) -> click.Command:
    """Make a command of the function, with the options that select. `text` is the command's help."""
    summary = click.option("--summary", is_flag=True, help=f"Only count the {work.noun}s by their kind of failure.")
    function = summary(filter_options(f"{work.noun}s")(function))
    for word, meaning in reversed([*work.statuses.items()]):
        function = click.option(_option_of(word), is_flag=True, help=f"Only the {work.noun}s {meaning}.")(function)
    function = click.argument("name", metavar=f"MODULE:{work.service.upper()}")(function)
    function.__doc__ = text
    made: click.Command = command(name=verb)(function)
    return made


def list_command(work: FailedWork, verb: str, text: str) -> click.Command:
    @click.option(
        "--limit",
        type=click.IntRange(1, 2**31),
        default=LISTED_COUNT,
        metavar="N",
        help=f"List N {work.noun}s.  [default: {LISTED_COUNT}]",
    )
    def list_work(*, name: str, limit: int, summary: bool, **given: object) -> None:
        choice = _Choice.of(work, name, (), given, needs_one=False)
        if summary:
            _print_summary(choice)
            return
        listed = choice.call(list[object], "_listed", choice.chosen, limit + 1)
        _print_listed(choice, listed[:limit])
        if len(listed) > limit:
            current().notice(f"These are the first {limit:,}. --summary counts all, and --limit lists more.")

    return _with_options(work, verb, list_work, text)


def change_command(work: FailedWork, verb: str, text: str) -> click.Command:
    """Return the command `retry` or `drop`."""

    @click.argument("ids", metavar="[ID...]", nargs=-1)
    @click.option("--all", is_flag=True, help=f"{verb.title()} all {work.noun}s.")
    @click.option("--dry-run", is_flag=True, help=f"Only count and list the selected {work.noun}s.")
    def change_work(*, name: str, ids: tuple[str, ...], summary: bool, dry_run: bool, **given: object) -> None:
        choice = _Choice.of(work, name, ids, given, needs_one=not (summary or dry_run))
        if summary:
            _print_summary(choice)
            return
        if dry_run:
            changed_count, listed = choice.call(tuple[int, list[object]], "_preview", verb, choice.chosen, LISTED_COUNT)
            _print_listed(choice, listed)
            current().notice(f"Dry run: this would {verb} {count(changed_count, work.noun)}. Nothing was changed.")
        else:
            changed_count = _change(choice, verb)
        if (missing_count := len(set(ids)) - changed_count) > 0:
            state = "is gone, or is blocked by an earlier one of its key" if verb == "retry" else "is gone"
            raise Failure(f"{count(missing_count, 'id')} named a {work.noun} that {state}", ExitCode.NOT_FOUND)

    return _with_options(work, verb, change_work, text)


def _change(choice: _Choice, verb: str) -> int:
    work = choice.work
    if not current().assume_yes and (verb == "drop" or work.risks):
        statuses: dict[str, str] = choice.call(dict[str, str], "_statuses", verb, choice.chosen)
        _confirm(choice, verb, Counter(statuses.values()))
        choice = choice._replace(chosen=list(statuses), filters={})  # so that no later failure is changed unasked
    changed_count: int = choice.call(int, verb, choice.chosen)
    field, done = ("retried_count", "Retrying") if verb == "retry" else ("dropped_count", "Dropped")
    print_document(current(), {field: changed_count}, [f"{done} {count(changed_count, work.noun.split()[-1])}."])
    return changed_count


def _confirm(choice: _Choice, verb: str, counts: Counter[str]) -> None:
    work = choice.work
    question = f"{verb.title()} {count(counts.total(), work.noun)} of {printable(choice.name)}?"
    if verb == "drop" and counts:
        current().confirm(f"{question} {work.loss}")
    elif risks := [f"{counts[status]:,} of them {risk}." for status, risk in work.risks.items() if counts[status]]:
        current().confirm(" ".join([question, *risks]))


def _print_listed(choice: _Choice, listed: Sequence[object]) -> None:
    invocation = current()
    rows = [choice.work.document_of(msgspec.convert(found, choice.work.listed_type)) for found in listed]
    if invocation.quiet and not invocation.is_machine_readable:
        for row in rows:
            print_data(row["id"])
    elif rows or invocation.is_machine_readable:
        print_rows(invocation, choice.work.columns, rows)
    else:
        invocation.notice(choice.none_text)


def _print_summary(choice: _Choice) -> None:
    invocation = current()
    rows = []
    for summary in choice.call(list[FailureSummary], "_summary", choice.chosen):
        row = msgspec.structs.asdict(summary)
        row["first_timestamp"] = timestamp_of(row.pop("first_at"))
        row["last_timestamp"] = timestamp_of(row.pop("last_at"))
        rows.append(row)
    if rows or invocation.is_machine_readable:
        print_rows(invocation, _SUMMARY_COLUMNS, rows)
    else:
        invocation.notice(choice.none_text)


def timestamp_of(moment: dt.datetime | None) -> int | None:
    return None if moment is None else round(moment.timestamp() * 1000)


def bytes_text(content: bytes | None) -> str | None:
    return None if content is None else content.decode(errors="backslashreplace")
