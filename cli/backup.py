"""`kraft backup`: copy a running cluster to a folder or to S3."""

import re

import click

from archive.store_url import FolderUrl, S3Url
from cli.client.http_client import HttpClient
from cli.copying.arguments import open_store, run_with_store, store_url, topic_pattern
from cli.copying.backup_run import back_up
from cli.copying.checkpoint_texts import checkpoint_facts, contents_text, lines_text, size_of
from cli.copying.store_checkpoint import back_up_to_store
from cli.terminal.failure import Failure
from cli.terminal.invocation import command, current
from cli.terminal.rendering import count, print_document, size


@command()
@click.argument("url", type=store_url, required=False)
@click.option(
    *("--topics", "pattern"),
    type=topic_pattern,
    metavar="REGEX",
    help="Only the topics whose whole name matches, with their groups' offsets; no users or ACLs.",
)
def backup(*, url: FolderUrl | S3Url | None, pattern: re.Pattern[str] | None) -> None:
    """Copy a running cluster to URL: topics, records, the groups' offsets, settings, users, ACLs and quotas.

    URL is a folder on this machine, or s3://BUCKET/PREFIX?endpoint=URL&region=NAME with the keys in AWS_ACCESS_KEY_ID
    and AWS_SECRET_ACCESS_KEY. A further backup to it copies only what is new, adds a checkpoint, and deletes nothing.

    Without URL the cluster writes a checkpoint to its own store now: what its stored topics have, with all the rest.

    \b
      kraft backup /mnt/backups/kraft
      kraft backup 's3://backups/orders?region=eu-central-1' --topics 'orders-.*'
    """  # noqa: D301 - click's mark for "keep these lines"
    if url is not None:
        run_with_store(_back_up(url, pattern))
    elif pattern is None:
        back_up_to_store(HttpClient.of(current()))
    else:
        raise click.UsageError("--topics needs a URL: a checkpoint in the cluster's store has all topics.")


async def _back_up(url: FolderUrl | S3Url, pattern: re.Pattern[str] | None) -> None:
    invocation, store = current(), open_store(url)
    checkpoint, new_bytes, failures = await back_up(HttpClient.of(invocation), store, pattern)
    text = (
        f"Backed up {contents_text(checkpoint)} as checkpoint {checkpoint.number} in {store.url}: "
        f"{size(new_bytes)} new, {size(size_of(checkpoint))} in all."
    )
    print_document(invocation, checkpoint_facts(checkpoint) | {"url": store.url, "new_bytes": new_bytes}, [text])
    if failures:
        heading = f"the checkpoint lacks the latest records of {count(len(failures), 'partition')}"
        raise Failure(lines_text(heading, failures))
