"""`kraft group run-now` and `kraft group cancel`: act on single jobs of a queue.

Both first look the jobs up, and then name each with its delivery count, so that a retried request changes nothing.
"""

import shlex
from collections.abc import Iterator
from typing import Final

import click

from cli.client.completion import complete_groups, complete_topics
from cli.client.http_client import HttpClient
from cli.jobs.job_list import LIMIT_MAX, check_complete
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import command, current
from cli.terminal.plain_text import printable
from cli.terminal.rendering import count, print_document
from kraft_log.api_types import ChosenJob, JobData

CHOSEN_MAX: Final = 1_000
_topic: Final = click.option("-t", "--topic", metavar="TOPIC", shell_complete=complete_topics, help="The job's topic.")
_partition: Final = click.option("-p", "--partition", type=click.IntRange(0), metavar="N", help="The job's partition.")


@command("run-now")
@click.argument("name", metavar="GROUP", shell_complete=complete_groups)
@_topic
@_partition
@click.option("-o", "--offset", type=click.IntRange(0), metavar="N", help="The job's offset.")
@click.option("--all", "is_all", is_flag=True, help="All delayed jobs of the queue, or of -t and -p.")
def run_now(*, name: str, topic: str | None, partition: int | None, offset: int | None, is_all: bool) -> None:
    """Make a delayed job available now, instead of after its retry delay.

    \b
      kraft group run-now senders -t mails -p 0 -o 47
      kraft group run-now senders --all

    The next delivery counts as usual. kraft group jobs lists the delayed jobs.
    """  # noqa: D301 - click's mark for "keep these lines"
    if (offset is not None) == is_all:
        raise click.UsageError("Give either -o (one job) or --all.")
    invocation = current()
    client = HttpClient.of(invocation)
    if offset is None:
        batches = _delayed_jobs(client, name, topic, partition)
    elif (job := _find(client, name, topic, partition, offset))["state"] == "delayed":
        batches = iter([[job]])
    else:
        raise Failure(f"{_describe(job)}, not delayed{_advice(name, job)}", ExitCode.CONFLICT)
    available_count = skipped_count = 0
    for jobs in batches:
        for start in range(0, len(jobs), CHOSEN_MAX):
            chosen = [_chosen(job) for job in jobs[start : start + CHOSEN_MAX]]
            response = client.api.using(repeatable=True).run_share_group_jobs_now(name, {"jobs": chosen})
            available_count += response["available_count"]
            skipped_count += len(response["skipped"])
    text = f"Made {count(available_count, 'delayed job')} available."
    if skipped_count:
        text += f" The delay of {count(skipped_count, 'job')} had ended meanwhile."
    print_document(invocation, {"available_count": available_count, "skipped_count": skipped_count}, [text])


@command()
@click.argument("name", metavar="GROUP", shell_complete=complete_groups)
@_topic
@_partition
@click.option("-o", "--offset", type=click.IntRange(0), metavar="N", required=True, help="The job's offset.")
def cancel(*, name: str, topic: str | None, partition: int | None, offset: int) -> None:
    """Cancel a delayed job, or a waiting job that the queue has reached.

    \b
      kraft group cancel senders -t mails -p 0 -o 47

    The job becomes a dead letter that names you, and kraft group retry can bring it back. A running job can't be
    cancelled, and the queue needs a dead-letter queue.
    """  # noqa: D301 - click's mark for "keep these lines"
    invocation = current()
    client = HttpClient.of(invocation)
    job = _find(client, name, topic, partition, offset)
    if job["state"] not in ("delayed", "waiting"):
        raise Failure(f"{_describe(job)}, so it can't be cancelled", ExitCode.CONFLICT)
    client.api.cancel_share_group_job(name, _chosen(job))
    text = f"Cancelled the job. `kraft group retry {printable(shlex.quote(name))} --dry-run` lists its dead letter."
    print_document(invocation, _chosen(job), [text])


def _find(client: HttpClient, group: str, topic: str | None, partition: int | None, offset: int) -> JobData:
    return client.api.list_share_group_jobs(group, topic=topic, partition=partition, offset=offset)["jobs"][0]


def _delayed_jobs(client: HttpClient, group: str, topic: str | None, partition: int | None) -> Iterator[list[JobData]]:
    """Yield the delayed jobs in lists. Each partition is listed once, so a job that fails again is not run again."""
    listing = client.api.list_share_group_jobs(
        group, topic=topic, partition=partition, state="delayed", limit=LIMIT_MAX
    )
    if len(listing["jobs"]) == listing["total_count"] or (topic is not None and partition is not None):
        yield listing["jobs"]
        check_complete(listing)
        return
    for row in client.api.get_share_group(group)["partitions"]:
        is_chosen = topic in (None, row["topic_name"]) and partition in (None, row["partition_id"])
        if is_chosen and row["delayed_count"] != 0:
            yield from _delayed_jobs(client, group, row["topic_name"], row["partition_id"])


def _chosen(job: JobData) -> ChosenJob:
    return {
        "topic_name": job["topic_name"],
        "partition_id": job["partition_id"],
        "offset": job["offset"],
        "delivery_count": job["delivery_count"] or 0,
    }


def _describe(job: JobData) -> str:
    return f"the job at offset {job['offset']} of {job['topic_name']}-{job['partition_id']} is {job['state']}"


def _advice(group: str, job: JobData) -> str:
    if job["state"] == "dead":
        return f": `kraft group retry {printable(shlex.quote(group))}` retries dead letters"
    return f": {job['note']}" if job["note"] else ""
