"""`kraft backup`: copy a running cluster to a folder or to S3, delete old checkpoints, or check their age."""

import re
import shlex
from pathlib import Path
from typing import Any, Final

import click
from msgspec.structs import replace

from archive.archived_files import find_archived_file
from archive.checkpoints import GapCause, checkpoint_key
from archive.completeness import UPGRADE_ADVICE, has_older_writer, is_complete, lack_lines, state_unknown_to_writer
from archive.readable_files import find_readable_file
from archive.store_url import FolderUrl, S3Url
from cli.backups.arguments import open_store, run_with_store, store_url, topic_pattern
from cli.backups.backup_run import BackupChoices, copy_cluster, prepare, publish
from cli.backups.checkpoint_history import check_age
from cli.backups.checkpoint_texts import checkpoint_facts, contents_text, lines_text, names_text, size_of
from cli.backups.cluster_state import read_cluster_state
from cli.backups.group_memory import warn_if_groups_do_not_fit
from cli.backups.pruning import Deletion, Keep, Pruning, plan_deletion
from cli.backups.store_checkpoint import back_up_to_store
from cli.client.http_client import HttpClient
from cli.terminal.durations import Duration
from cli.terminal.failure import Failure
from cli.terminal.invocation import command, current
from cli.terminal.rendering import count, duration, print_document, size

WAIT_S: Final = 30.0


def _keep(text: str) -> Keep:
    if text.isdecimal() and len(text) < 10:
        if int(text) < 1:
            raise click.BadParameter("at least 1 checkpoint must be kept.")
        return Keep(complete_count=int(text))
    if re.fullmatch(r"[\d.]+\s*m", text):  # six months must not be taken for six minutes
        raise click.BadParameter(f"{text} could be minutes or months: write days, hours or seconds, such as 180d.")
    if not text[-1:].isalpha():  # a number counts checkpoints here, and must never be taken for seconds
        raise click.BadParameter(f"{text} is neither a number of checkpoints nor an age such as 30d.")
    return Keep(age_ms=round(Duration(seconds_min=0).convert(text, None, None) * 1000))


@command(takes={"--check-age": "--topics --check-cluster"})
@click.argument("url", type=store_url, required=False)
@click.option(
    *("--topics", "pattern"),
    type=topic_pattern,
    metavar="REGEX",
    help="Back up only the topics whose whole name matches, with their groups' offsets. Users and ACLs are left out.",
)
@click.option(
    "--keep",
    type=_keep,
    metavar="AGE|N",
    help="After a complete backup, delete old checkpoints. Keep those that are younger than AGE, such as 30d, or the "
    "newest N complete checkpoints.",
)
@click.option(
    "--dry-run",
    is_flag=True,
    help="Only show what --keep would delete. The real run also keeps a checkpoint if it finds that the cluster has "
    "lost records of it.",
)
@click.option(
    *("--wait", "wait_s"),
    type=Duration(seconds_min=0),
    metavar="DURATION",
    help="How long to wait for open transactions to end.  [default: 30s]",
)
@click.option(
    *("--check-age", "age_s_max"),
    type=Duration(seconds_min=0),
    metavar="AGE",
    help="Make no backup, but check that the newest complete checkpoint is at most AGE old, such as 26h, and that "
    "the bucket has not archived its files. This needs no cluster. With --topics, a checkpoint of the same pattern "
    "counts too.",
)
@click.option(
    *("--check-cluster", "checks_cluster"),
    is_flag=True,
    help="With --check-age, also check that the checkpoint is of the running cluster, and that the release which wrote "
    "it can back up everything the cluster stores. The exit code is 4 if the cluster's next backup would be refused.",
)
@click.option(
    *("--take-over", "takes_over"),
    is_flag=True,
    help="Back up although URL has the backup of another cluster, which this cluster replaces. Use this once, after "
    "the restore. The other cluster's last checkpoint is never deleted.",
)
@click.option(
    *("--leave-out-hidden", "leaves_out_hidden"),
    is_flag=True,
    help="With --topics, skip the previous checkpoint's topics and groups that the user may no longer see. Use this "
    "once.",
)
@click.option(
    *("--verify/--no-verify", "verifies"),
    default=None,
    help="Whether to read a share of the backup's older files, so that all are checked once a month, and to copy "
    "damaged files again. A partition's copy of up to 1 MiB is read in every run, and files that only older "
    "checkpoints need are never read.  [default: yes for a folder, no for S3]",
)
def backup(
    *,
    url: FolderUrl | S3Url | None,
    pattern: re.Pattern[str] | None,
    keep: Keep | None,
    dry_run: bool,
    wait_s: float | None,
    age_s_max: float | None,
    checks_cluster: bool,
    takes_over: bool,
    leaves_out_hidden: bool,
    verifies: bool | None,
) -> None:
    """Back up a running cluster to URL: topics, records, group offsets, settings, users, ACLs and quotas.

    URL is a folder on this machine, or s3://BUCKET/PREFIX?endpoint=URL&region=NAME with the keys in AWS_ACCESS_KEY_ID
    and AWS_SECRET_ACCESS_KEY. Each backup adds a checkpoint, which is a state that you can restore. Later backups to
    the same URL are incremental, and delete nothing without --keep. If another cluster has made the backup at URL, even
    one with the same id, the exit code is 4.

    If the checkpoint lacks records, the command lists them and exits with code 1. You can still restore that
    checkpoint.

    Without URL, the cluster writes a checkpoint to its own remote storage. That checkpoint has the records of tiered
    topics, and the offsets, settings, users, ACLs and quotas.

    \b
      kraft backup /mnt/backups/kraft --keep 30d
      kraft backup 's3://backups/orders?region=eu-central-1' --topics 'orders-.*'
      kraft backup /mnt/backups/kraft --check-age 26h
    """  # noqa: D301 - click's mark for "keep these lines"
    if dry_run and keep is None:
        raise click.UsageError("--dry-run shows what --keep would delete; `kraft restore URL --dry-run` checks files.")
    if checks_cluster and age_s_max is None:
        raise click.UsageError("--check-cluster needs --check-age; a backup always checks whose URL it writes to.")
    if leaves_out_hidden and pattern is None:
        raise click.UsageError("--leave-out-hidden needs --topics; a backup of the whole cluster leaves nothing out.")
    choices = BackupChoices(pattern, takes_over=takes_over, leaves_out_hidden=leaves_out_hidden, verifies=verifies)
    if url is None:
        given = {"--topics": pattern, "--keep": keep, "--wait": wait_s, "--check-age": age_s_max}
        given |= {"--take-over": takes_over or None, "--verify": verifies or None}
        if options := [name for name, value in given.items() if value is not None]:
            raise click.UsageError(
                f"{options[0]} needs a URL: the cluster manages the checkpoints in its own remote storage."
            )
        back_up_to_store(HttpClient.of(current()))
    elif age_s_max is not None:
        run_with_store(_check_age(url, pattern, round(age_s_max * 1000), checks_cluster=checks_cluster))
    elif dry_run and keep is not None:
        run_with_store(_show_deletion(url, choices, keep))
    else:
        run_with_store(_back_up(url, choices, keep, wait_s=WAIT_S if wait_s is None else wait_s))


async def _back_up(url: FolderUrl | S3Url, choices: BackupChoices, keep: Keep | None, *, wait_s: float) -> None:
    invocation = current()
    store = open_store(url)
    client = HttpClient.of_one_cluster(invocation)
    result = await copy_cluster(client, store, choices, wait_s=wait_s)
    checkpoint = result.checkpoint
    may_delete = is_complete(checkpoint) and not result.lost_objects
    pruning = Pruning(store, keep) if keep is not None and may_delete else None
    if pruning is not None:
        await pruning.list_files()
    await publish(store, result)
    deletion = Deletion() if pruning is None else await pruning.delete(checkpoint)
    facts = checkpoint_facts(checkpoint) | {"url": store.url, "new_bytes": result.new_bytes}
    text = (
        f"Backed up {contents_text(checkpoint)} as checkpoint {checkpoint.number} in {store.url}: "
        f"{size(result.new_bytes)} new, {size(size_of(checkpoint))} in all."
    )
    lines = [text, *_deletion_lines(deletion, choices, is_done=True)]
    print_document(invocation, facts | _deletion_facts(deletion), lines)
    warn_if_groups_do_not_fit(client, checkpoint)
    if isinstance(url, FolderUrl):
        _warn_if_others_can_read(store.url)
    # This is printed even with --quiet, because the operator must learn that the backup keeps growing.
    if deletion.failure is not None:
        click.echo(f"kraft: the backup succeeded, but --keep could not delete everything: {deletion.failure}", err=True)
    consequence = "" if keep is None else ", so nothing was deleted"
    lost = [
        lines_text(f"the cluster no longer has the records of damaged files{consequence}", result.lost_objects),
        "earlier checkpoints can't restore these partitions in full: check the backup's disk",
    ]
    if lacks := lack_lines(checkpoint):
        heading = f"checkpoint {checkpoint.number} is incomplete{consequence}"
        hints = [*result.failures[:1], *(lost if result.lost_objects else ())]
        if any(gap.cause == GapCause.TRANSACTION for topic in checkpoint.topics for gap in topic.gaps):
            hints.append("--wait gives transactions more time, and `kraft transaction list --open` shows them")
        if any(gap.damaged for topic in checkpoint.topics for gap in topic.gaps):
            hints.append("`kraft partition repair` repairs damaged records, or accepts their loss")
        raise Failure("\nkraft: ".join([lines_text(heading, lacks), *hints]))
    if result.lost_objects:
        raise Failure("\nkraft: ".join([*lost, f"checkpoint {checkpoint.number} is complete, and needs none of them"]))


def _warn_if_others_can_read(folder: str) -> None:
    """Warn, even with --quiet, if a user other than the owner can read a file of the backup."""
    if (file := find_readable_file(Path(folder))) is not None:
        advice = f"run `chmod -R go-rwx {shlex.quote(folder)}`"
        click.echo(
            f"kraft: warning: other users can read older files of this backup, such as {file}: {advice}", err=True
        )


async def _show_deletion(url: FolderUrl | S3Url, choices: BackupChoices, keep: Keep) -> None:
    invocation = current()
    store = open_store(url)
    state, _ = await prepare(HttpClient.of(invocation), store, choices)
    if has_older_writer(state):
        raise Failure(f"this command is older than the cluster, so --keep would delete nothing: {UPGRADE_ADVICE}")
    deletion = await plan_deletion(store, state, keep)
    lines = _deletion_lines(deletion, choices, is_done=False)
    if not deletion.checkpoints:
        lines.insert(0, "A complete backup would now delete no checkpoint.")
    print_document(invocation, {"url": store.url, "dry_run": True} | _deletion_facts(deletion), lines)


def _deletion_facts(deletion: Deletion) -> dict[str, Any]:
    return {
        "deleted_checkpoints": deletion.checkpoints,
        "deleted_files_count": deletion.files_count,
        "deleted_bytes": deletion.size_bytes,
        "lost_topics": sorted(topic.name for topic in deletion.lost_topics),
        "spared_checkpoints": deletion.spared,
        "deletion_failure": deletion.failure,
    }


def _deletion_lines(deletion: Deletion, choices: BackupChoices, *, is_done: bool) -> list[str]:
    parts = []
    lines = []
    if numbers := [str(number) for number in deletion.checkpoints]:
        parts.append(f"{count(len(numbers), 'checkpoint')} ({names_text(numbers)})")
    if deletion.files_count:
        parts.append(f"{count(deletion.files_count, 'file')} with {size(deletion.size_bytes)}")
    if parts:
        lines.append(f"{'Deleted' if is_done else 'A complete backup would now delete'} {' and '.join(parts)}.")
    if names := sorted(topic.name for topic in deletion.lost_topics):
        topics = "deleted topics" if choices.pattern is None else "topics, which were deleted or left out,"
        lines.append(f"These {topics} {'are' if is_done else 'would be'} deleted permanently: {', '.join(names)}.")
    lines += [
        f"Checkpoint {number} stays, because it is the last of a history that this cluster does not continue. "
        f"Delete the file {checkpoint_key(number)} when you no longer need it."
        for number in deletion.spared
    ]
    return lines


async def _check_age(
    url: FolderUrl | S3Url, pattern: re.Pattern[str] | None, age_ms_max: int, *, checks_cluster: bool
) -> None:
    state = None
    if checks_cluster:
        state = read_cluster_state(HttpClient.of(current()), is_whole=False)  # which needs no right
        state = replace(state, pattern=None if pattern is None else pattern.pattern)
    store = open_store(url)
    checkpoint, age_ms = await check_age(store, pattern, age_ms_max, state)
    if state is not None and (unknown := state_unknown_to_writer(checkpoint, state)):
        raise Failure(
            f"checkpoint {checkpoint.number} was written by an older release than the cluster's, and lacks "
            f"{', and '.join(unknown)}: {UPGRADE_ADVICE}, and back up again"
        )
    if (archived := await find_archived_file(store, checkpoint.topics)) is not None:
        # A cluster does not upload the files of its own store again, because its disks may no longer have the records.
        mend = (
            "back up again" if checkpoint.token is None else "move the files back to a storage class that can be read"
        )
        raise Failure(
            f"checkpoint {checkpoint.number} can't be restored: {archived}. Exempt this URL from the bucket's "
            f"lifecycle rule, and {mend}"
        )
    text = f"Checkpoint {checkpoint.number} is complete, and {duration(age_ms)} old."
    print_document(current(), checkpoint_facts(checkpoint) | {"age_ms": age_ms}, [text])
