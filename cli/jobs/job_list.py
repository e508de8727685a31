"""`kraft group jobs`: list the running and delayed jobs of a queue, or show the state of one record."""

import base64
import shlex
from http import HTTPStatus
from itertools import groupby
from typing import Final, Literal

import click

from cli.client.http_client import HttpClient, RequestFailure
from cli.completion import complete_groups, complete_topics
from cli.jobs.retry import content_text, letter_name
from cli.terminal.invocation import Invocation, command, current
from cli.terminal.partial_results import check_complete
from cli.terminal.plain_text import printable
from cli.terminal.rendering import Column, Columns, age, print_rows
from kraft_log.api_types import FetchedData, JobData, JobList, JobStateData
from kraft_log.core.queues.job_refs import shown_state
from kraft_log.core.queues.ref_texts import parse_ref
from kraft_log.core.tasks.task_names import task_name_of

LIMIT_MAX: Final = 10_000
KEY_BYTES_MAX: Final = 512
FETCHED_OFFSETS: Final = 200
"""The size of the blocks of offsets whose keys are read with one request."""


class _Job(JobData):
    key: FetchedData | None
    """None if the record has no key, or if it can't be read."""
    task: str | None
    """The name of the job's task, be it Kraft's or Celery's."""


def state_text(job: JobData | JobStateData) -> str:
    return shown_state(job["state"], is_cancelled=job["is_cancelled"])


_REF_COLUMNS: Final[Columns[JobStateData]] = (
    Column("TOPIC", lambda job: job["topic_name"]),
    Column("PARTITION", lambda job: job["partition_id"]),
    Column("OFFSET", lambda job: job["offset"]),
    Column("STATE", state_text),
    Column("DELIVERIES", lambda job: job["delivery_count"]),
    Column("REASON", lambda job: job["reason"]),
    Column("NOTE", lambda job: job["note"]),
)


def check_ref(_context: click.Context, _option: click.Parameter, ref: str | None) -> str | None:
    """Refuse a text that is no reference of a job. This is the callback of an option."""
    try:
        if ref is not None:
            parse_ref(ref)
    except ValueError as error:
        raise click.BadParameter(printable(str(error))) from None
    return ref


@command(only_prints=True, takes={"--ref": ""})
@click.argument("name", metavar="GROUP", shell_complete=complete_groups)
@click.option("--ref", metavar="REF", callback=check_ref, help="Show the state of the job with this reference.")
@click.option("-t", "--topic", metavar="TOPIC", shell_complete=complete_topics, help="Only the jobs of this topic.")
@click.option("-p", "--partition", type=click.IntRange(0), metavar="N", help="Only the jobs of this partition.")
@click.option(
    "-o", "--offset", type=click.IntRange(0), metavar="N", help="Show the state of the record at this offset."
)
@click.option(
    "--state", type=click.Choice(("running", "delayed", "waiting", "dying")), help="Only the jobs in this state."
)
@click.option(
    "--limit", type=click.IntRange(1, LIMIT_MAX), default=100, metavar="N", help="List up to N jobs.  [default: 100]"
)
def jobs(
    *,
    name: str,
    ref: str | None,
    topic: str | None,
    partition: int | None,
    offset: int | None,
    state: Literal["running", "delayed", "waiting", "dying"] | None,
    limit: int,
) -> None:
    """List the jobs of a queue that are running or waiting for a retry, or show the state of one record.

    \b
      kraft group jobs senders
      kraft group jobs senders --state delayed
      kraft group jobs senders -t mails -p 0 -o 47
      kraft group jobs senders --ref mails:0:47:5f1c09a2be37d846

    The job that has run longest comes first, and jobs that wait for their key come last. The list omits new jobs, which
    kraft group describe counts, and dead letters, which kraft group retry --dry-run lists. With -o, it finds those too,
    and prints a dead letter's traceback. Keys and tasks are shown if you may read the topic.
    """  # noqa: D301 - click's mark for "keep these lines"
    invocation = current()
    client = HttpClient.of(invocation)
    if ref is not None:
        found = client.api.get_share_group_job_state(name, ref=ref)
        print_rows(invocation, [column for column in _REF_COLUMNS if column.text(found) != "-"], [found])
        return
    answer = client.api.list_share_group_jobs(
        name, topic=topic, partition=partition, offset=offset, state=state, limit=limit
    )
    if answer["jobs"] or invocation.is_machine_readable:
        rows = _with_keys(client, answer["jobs"])
        print_rows(invocation, _columns(rows, answer["deliveries_max"]), rows)
    if not invocation.is_machine_readable:
        _print_traceback(answer)
    check_complete(answer["unanswered"])
    _advise(invocation, printable(shlex.quote(name)), answer)


def _with_keys(client: HttpClient, listed: list[JobData]) -> list[_Job]:
    """Read the jobs' keys and tasks from their topics, because a leader keeps only hashes of the keys."""
    rows: dict[tuple[str, int, int], _Job] = {
        (job["topic_name"], job["partition_id"], job["offset"]): {**job, "key": None, "task": None} for job in listed
    }
    unreadable = set[str]()
    for (topic, partition, _), block in groupby(sorted(rows), lambda at: (at[0], at[1], at[2] // FETCHED_OFFSETS)):
        offsets = [offset for _, _, offset in block]
        while offsets and topic not in unreadable:
            try:
                records = client.api.fetch_records(
                    topic,
                    partition,
                    offset=str(offsets[0]),
                    max_records=offsets[-1] - offsets[0] + 1,
                    max_value_bytes=KEY_BYTES_MAX,
                    format="auto",
                    isolation="read_uncommitted",
                )["records"]
            except RequestFailure as failure:  # the list is of use without keys
                if failure.status in (HTTPStatus.FORBIDDEN, HTTPStatus.SERVICE_UNAVAILABLE):
                    unreadable.add(topic)
                break
            for record in records:
                if (row := rows.get((topic, partition, record["offset"]))) is not None:
                    row["key"] = record["key"]
                    row["task"] = _task_name(record["value"])
            offsets = [offset for offset in offsets if records and offset > records[-1]["offset"]]
    return list(rows.values())


def _task_name(value: FetchedData | None) -> str | None:
    if value is None:
        return None
    return task_name_of(value["data"].encode() if value["type"] == "STRING" else base64.b64decode(value["data"]))


def _print_traceback(answer: JobList) -> None:
    letter = answer["jobs"][0]["dead_letter"] if answer["jobs"] else None
    if letter is not None and (traceback := letter["traceback"]):
        click.echo("\n".join(["", *map(printable, traceback.splitlines())]))


def _columns(rows: list[_Job], limit: int) -> Columns[_Job]:
    """Return the columns in which some job has a value."""
    columns: Columns[_Job] = (
        Column("TOPIC", lambda job: job["topic_name"]),
        Column("PARTITION", lambda job: job["partition_id"]),
        Column("OFFSET", lambda job: job["offset"]),
        Column("TASK", lambda job: job["task"]),
        Column("KEY", lambda job: content_text(job["key"])),
        Column("STATE", state_text),
        Column("DELIVERIES", lambda job: None if (used := job["delivery_count"]) is None else f"{used} of {limit}"),
        Column("RUNS-FOR", lambda job: age(job["running_ms"])),
        Column("NEXT-TRY", lambda job: None if job["next_try_ms"] is None else f"in {age(job['next_try_ms'])}"),
        Column("WORKER", lambda job: job["worker"], spare=1),
        Column("REASON", lambda job: job["reason"]),
        Column("NOTE", lambda job: job["note"]),
    )
    return [column for column in columns if any(column.text(job) != "-" for job in rows)]


def _advise(invocation: Invocation, group: str, answer: JobList) -> None:
    shown = answer["jobs"]
    group = printable(group)
    if not shown:
        invocation.notice(f"No jobs to list. `kraft group describe {group}` counts the new jobs and the dead letters.")
    elif len(shown) < answer["total_count"]:
        invocation.notice(f"Showing {len(shown)} of {answer['total_count']} jobs: use --limit, --state, -t or -p.")
    elif (letter := shown[0]["dead_letter"]) is not None and letter["problem"] is None:
        invocation.notice(f"`kraft group retry {group} {letter_name(letter)}` retries it.")
