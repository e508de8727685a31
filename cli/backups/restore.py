"""`kraft restore`: bring a backup into a running cluster, check one, or list its checkpoints."""

import dataclasses
import re
from collections.abc import Collection
from functools import partial
from typing import BinaryIO

import click
from msgspec.structs import replace

from archive.checkpoints import Checkpoint, checkpoint_numbers, with_schedule_pages
from archive.completeness import is_half_restored, lack_lines, names_restore
from archive.store import MissingFileError, Store, StoreError
from archive.store_url import FolderUrl, S3Url
from cli.backups import state_restore
from cli.backups.arguments import (
    CheckpointChoice,
    checkpoint_choice,
    open_store,
    run_with_store,
    store_url,
    topic_pattern,
)
from cli.backups.checkpoint_choice import check_files, choose_checkpoint, explaining_deletion, unfinished_choice
from cli.backups.checkpoint_history import COLUMNS, list_checkpoints, passed_over_lines
from cli.backups.checkpoint_texts import (
    checkpoint_facts,
    contents_text,
    lines_text,
    names_text,
    note_empty_topics,
    size_of,
    time_text,
)
from cli.backups.cluster_state import keep_topics, read_cluster_state
from cli.backups.damaged_topics import earlier_copy_advice
from cli.backups.deleted_positions import Deletion, read_deletions, with_positions
from cli.backups.earlier_backups import note_how_backups_go_on
from cli.backups.left_groups import groups_behind, left_by_earlier_run, note_left_out_settings, running_groups
from cli.backups.restore_outcome import RestoreOutcome
from cli.backups.schedule_copies import restore_schedules, schedules_to_restore
from cli.backups.schema_restore import schemas_to_restore, with_only_highest_id, with_schemas_of, without_schemas
from cli.backups.take_over import take_back, take_over
from cli.backups.topic_restore import TopicChoices, TopicRestore, confirm_compaction
from cli.client.http_client import HttpClient
from cli.schemas.registry_copies import import_copy
from cli.terminal.failure import Failure
from cli.terminal.invocation import command, current
from cli.terminal.rendering import count, print_document, print_rows, size
from cli.terminal.setting_units import parse_setting
from metadata.remote.topic_rules import DAMAGED_SOURCE
from metadata.topic_configs import MIRROR_SOURCE


@dataclasses.dataclass(frozen=True)
class _Source:
    url: FolderUrl | S3Url
    choice: CheckpointChoice
    pattern: re.Pattern[str] | None
    has_schemas: bool = True
    has_schedules: bool | None = None
    """Whether to restore the pending schedules, or None if the options do not say."""
    deletions: dict[str, Deletion] | None = None
    """What --audit-log has."""


@command(
    takes={
        "--list": "--topics",
        "--only-schedules": "--topics --checkpoint",
        "--audit-log": "--topics --checkpoint --config --replication-factor --allow-expiry --without-schemas "
        "--with-schedules",
        "--after-rehearsal": "--take-over",
        "--take-over": "--checkpoint --config --replication-factor --allow-expiry "
        "--without-schemas --with-schedules --after-rehearsal",
    },
    needs={"--after-rehearsal": "--take-over"},
)
@click.argument("url", type=store_url)
@click.option(
    *("--topics", "pattern"),
    type=topic_pattern,
    metavar="REGEX",
    help="Restore only the topics whose whole name matches, with their groups' offsets. Users, ACLs and the "
    "settings of groups and queues are left out. It prints the commands that restore those settings.",
)
@click.option(
    "--prefix",
    default="",
    metavar="TEXT",
    help="Prefix each topic's name with TEXT. Groups, users, ACLs and the cluster's settings are then left out.",
)
@click.option(
    *("-c", "--config", "settings"),
    type=parse_setting,
    metavar="KEY=VALUE",
    multiple=True,
    help="A setting for all restored topics, such as retention.ms=30d.",
)
@click.option(
    *("-r", "--replication-factor"),
    type=click.IntRange(min=1),
    metavar="N",
    help="The number of replicas for the restored topics.  [default: as in the backup]",
)
@click.option(
    *("--checkpoint", "choice"),
    type=checkpoint_choice,
    metavar="N|TIME",
    help="Restore the checkpoint with this number, or the checkpoint that was the newest at a time such as "
    "2026-01-31T03:00:00Z or -2d.  [default: the newest]",
)
@click.option(
    "--allow-expiry",
    is_flag=True,
    help="Restore even if retention may delete old records right afterwards.",
)
@click.option(
    *("--take-over", "takes_over"),
    is_flag=True,
    help="Replace a lost cluster, and take over its remote storage at URL.",
)
@click.option(
    *("--after-rehearsal", "is_after_rehearsal"),
    is_flag=True,
    help="With --take-over, reclaim the remote storage that another cluster took over in a disaster recovery drill. "
    "Everything that the drill wrote there is deleted.",
)
@click.option("--without-schemas", is_flag=True, help="Leave the schema registry unchanged.")
@click.option(
    *("--with-schedules/--without-schedules", "has_schedules"),
    default=None,
    help="Whether to restore the pending schedules, which then write their records.  "
    "[default: yes, except with --prefix]",
)
@click.option(
    "--only-schedules",
    is_flag=True,
    help="Only add the pending schedules to the topics of the same names, which must exist.",
)
@click.option(
    "--audit-log",
    type=click.File("rb"),
    metavar="FILE",
    help="The nodes' log lines about a topic's deletion. Its groups and queues then resume where they were at the "
    "deletion, and not at the backup.",
)
@click.option(
    *("--list", "lists"),
    is_flag=True,
    help="Only list the checkpoints, with their gaps and changes.",
)
@click.option(
    "--dry-run",
    is_flag=True,
    help="Only verify every byte of the checkpoint, which needs no cluster. With --prefix, -c, -r, --allow-expiry or "
    "--without-schemas, also check that the cluster would take its topics and schemas.",
)
def restore(
    *,
    url: FolderUrl | S3Url,
    pattern: re.Pattern[str] | None,
    prefix: str,
    settings: tuple[str, ...],
    replication_factor: int | None,
    choice: CheckpointChoice | None,
    allow_expiry: bool,
    takes_over: bool,
    is_after_rehearsal: bool,
    without_schemas: bool,
    has_schedules: bool | None,
    only_schedules: bool,
    audit_log: BinaryIO | None,
    lists: bool,
    dry_run: bool,
) -> None:
    """Restore the backup at URL: records at their offsets, group offsets, schemas, settings, users and ACLs.

    A restore changes no existing topic or user, and nothing at URL. Restored topics are read-only until they are
    complete. After a failure, run the same command again to resume. That also sets the offsets of groups that were in
    use. If a topic has a damaged file or the checkpoint is incomplete, the rest is restored, and the exit code is 1.

    With --take-over, this cluster replaces a lost cluster that used tiered storage. URL is the lost cluster's remote
    storage, and must also be this cluster's remote.storage.url. The records of uncompacted topics stay there, and this
    cluster becomes their owner, which writes and deletes there. --take-over also reclaims a cluster's own remote
    storage after a recovery, and finishes an interrupted take-over.

    \b
      kraft restore /mnt/backups/kraft
      kraft restore /mnt/backups/kraft --topics orders --prefix restored-
      kraft restore /mnt/backups/kraft --list
    """  # noqa: D301 - click's mark for "keep these lines"
    source = _Source(
        url,
        choice or CheckpointChoice(),
        pattern,
        has_schemas=not without_schemas,
        has_schedules=has_schedules,
        deletions=None if audit_log is None else read_deletions(audit_log),
    )
    choices = TopicChoices(
        prefix=prefix, configs=_configs(settings), replication_factor=replication_factor, allows_expiry=allow_expiry
    )
    if is_after_rehearsal:
        run_with_store(_take_back(source))
    elif lists:
        run_with_store(_list(source))
    elif only_schedules:
        run_with_store(_add_schedules(source))
    elif dry_run:
        has_target = bool(prefix or settings or replication_factor or allow_expiry or without_schemas)
        run_with_store(_check(source, choices if has_target else None))
    else:
        run_with_store(_restore(source, choices, takes_over=takes_over))


def _configs(settings: tuple[str, ...]) -> dict[str, str]:
    configs = {}
    for text in settings:
        key, equals, value = text.partition("=")
        if not equals or key.strip() in {"", MIRROR_SOURCE}:
            raise click.UsageError(f"-c {text}: expected KEY=VALUE with a setting of topics, such as retention.ms=30d.")
        configs[key.strip()] = value.strip()
    return configs


async def _list(source: _Source) -> None:
    print_rows(current(), COLUMNS, await list_checkpoints(open_store(source.url), source.pattern))


async def _choose(store: Store, source: _Source, prefix: str = "") -> Checkpoint:
    """Return the checkpoint that the options select, and print notices about what that checkpoint lacks."""
    checkpoint = await choose_checkpoint(store, source.choice, source.pattern)
    notice = current().notice
    if checkpoint.access is None and source.pattern is None:
        notice(f"Checkpoint {checkpoint.number} has only some topics, and no users or ACLs; --list shows the others.")
    if lacks := lack_lines(checkpoint):  # also with --quiet
        click.echo("kraft: " + lines_text(f"checkpoint {checkpoint.number} is incomplete", lacks), err=True)
    read_only = [topic for topic in checkpoint.topics if topic.mirror_source not in {"", DAMAGED_SOURCE}]
    if mirrors := [topic.name for topic in read_only if not names_restore(topic.mirror_source)]:
        notice(f"These topics were mirrors, and may lack the latest records of their source: {names_text(mirrors)}.")
    for line in await passed_over_lines(store, checkpoint, source.pattern, prefix):
        notice(line)
    return checkpoint


async def _resumed(client: HttpClient, store: Store, source: _Source, choices: TopicChoices) -> _Source:
    """Return the source with the checkpoint of an unfinished restore, unless the user has chosen one."""
    if source.choice != CheckpointChoice():
        return source
    return dataclasses.replace(source, choice=await unfinished_choice(client, store, source.pattern, choices.prefix))


def _name(checkpoint: Checkpoint) -> str:
    return f"checkpoint {checkpoint.number} of {time_text(checkpoint.created_ms)}"


async def _wanted_part(store: Store, checkpoint: Checkpoint, source: _Source, prefix: str) -> Checkpoint:
    """Return the checkpoint without what the options leave out, and with the positions from the audit log."""
    pages = await schedules_to_restore(store, checkpoint, is_wanted=source.has_schedules, is_renamed=bool(prefix))
    if prefix:
        checkpoint = with_only_highest_id(replace(checkpoint, groups={}, settings={}, access=None))
    if source.deletions is not None:
        checkpoint = with_positions(checkpoint, source.deletions)
    checkpoint = with_schedule_pages(checkpoint, pages)
    if not source.has_schemas:
        return without_schemas(checkpoint)
    if source.pattern is not None:
        return with_schemas_of(checkpoint, {topic.name for topic in checkpoint.topics})
    return checkpoint


async def _check(source: _Source, choices: TopicChoices | None) -> None:
    """Verify the checkpoint's files. With `choices`, first make the checks with which a restore begins."""
    store = open_store(source.url)
    if choices is None:
        checkpoint = await _choose(store, source)
        await schedules_to_restore(store, checkpoint, is_wanted=source.has_schedules, is_renamed=False)
    else:
        client = HttpClient.of_one_cluster(current())
        checkpoint = await _choose(store, await _resumed(client, store, source, choices), choices.prefix)
        wanted = await _wanted_part(store, checkpoint, source, choices.prefix)
        await TopicRestore(client, store, wanted, choices).check()
        schemas_to_restore(client, wanted)
    note_empty_topics(checkpoint)
    async with explaining_deletion(store, checkpoint):
        await check_files(store, checkpoint, reads_objects=True)
    text = f"Every byte of {_name(checkpoint)} is intact: {contents_text(checkpoint)}, {size(size_of(checkpoint))}."
    print_document(current(), checkpoint_facts(checkpoint), [text])
    if _lacks_wanted_part(checkpoint, source, "" if choices is None else choices.prefix):
        raise Failure(f"checkpoint {checkpoint.number} is intact, but incomplete: --list shows the others")


def _lacks_wanted_part(checkpoint: Checkpoint, source: _Source, prefix: str) -> bool:
    """Whether the checkpoint lacks something that the options do not leave out anyway."""
    if prefix:
        checkpoint = replace(checkpoint, has_earlier_groups=False)
    wants_schedules = not prefix if source.has_schedules is None else source.has_schedules
    if not wants_schedules:
        checkpoint = replace(checkpoint, earlier_schedules_reason="")
    return bool(lack_lines(checkpoint))


async def _restore(source: _Source, choices: TopicChoices, *, takes_over: bool) -> None:
    invocation = current()
    store = open_store(source.url)
    client = HttpClient.of_one_cluster(invocation)
    if not takes_over:
        source = await _resumed(client, store, source, choices)
    # Listed before the choice, so that a checkpoint that is written meanwhile makes the cluster refuse a take-over.
    newest_number = max(await checkpoint_numbers(store), default=0) if takes_over else 0
    checkpoint = await _choose(store, source, choices.prefix)
    is_incomplete = _lacks_wanted_part(checkpoint, source, choices.prefix)
    checkpoint = await _wanted_part(store, checkpoint, source, choices.prefix)
    run = partial(take_over, newest_number=max(newest_number, checkpoint.number)) if takes_over else _copy
    async with explaining_deletion(store, checkpoint):
        outcome = await run(client, store, checkpoint, choices)
    restored = outcome.restored(client)
    facts = checkpoint_facts(restored) | {"topics": [choices.prefix + topic.name for topic in restored.topics]}
    text = f"Restored {contents_text(restored)} from {_name(checkpoint)}: {size(size_of(restored))}."
    if outcome.has_only_groups:
        text = f"Restored the offsets of {count(len(restored.groups), 'group')} from {_name(checkpoint)}."
    print_document(invocation, facts, [text + (f" This cluster owns {store.url} now." if takes_over else "")])
    if not choices.prefix:
        await note_left_out_settings(store, checkpoint, is_selection=source.pattern is not None)
    await note_how_backups_go_on(client, store, checkpoint)
    outcome.problems += [
        f"the rest of topic {topic.name}: the checkpoint was made while that topic was being restored"
        for topic in checkpoint.topics
        if is_half_restored(topic)
    ]
    if (failure := outcome.failure_text(checkpoint, can_repeat=not (takes_over or outcome.damaged))) is not None:
        advice = await earlier_copy_advice(store, checkpoint, outcome.damaged, choices.prefix)
        raise Failure("\nkraft: ".join([failure, *advice]))
    if is_incomplete:
        raise Failure(f"checkpoint {checkpoint.number} is incomplete, and all that it has is restored")


async def _add_schedules(source: _Source) -> None:
    store = open_store(source.url)
    checkpoint = await _choose(store, source)
    pages = await schedules_to_restore(store, checkpoint, is_wanted=True, is_renamed=False)
    client = HttpClient.of_one_cluster(current())
    if problems := await restore_schedules(client, with_schedule_pages(checkpoint, pages)):
        raise Failure(lines_text("some schedules were not restored", problems))
    schedules_count = sum(page.count for page in pages)
    text = f"Restored {count(schedules_count, 'schedule')} from {_name(checkpoint)}."
    print_document(current(), checkpoint_facts(checkpoint), [text])
    if checkpoint.earlier_schedules_reason:
        raise Failure(f"checkpoint {checkpoint.number} is incomplete, and all schedules that it has are restored")


async def _take_back(source: _Source) -> None:
    invocation = current()
    store = open_store(source.url)
    checkpoint = await choose_checkpoint(store, source.choice, None)
    problems = take_back(HttpClient.of(invocation), store, checkpoint)
    text = f"This cluster owns {store.url} again, and its topics are as they were."
    print_document(invocation, {"url": store.url, "former_cluster_id": checkpoint.cluster_id}, [text])
    if problems:
        raise Failure(lines_text(f"{count(len(problems), 'topic')} can't be read from the start", problems))


async def _copy(client: HttpClient, store: Store, checkpoint: Checkpoint, choices: TopicChoices) -> RestoreOutcome:
    """Restore the checkpoint by copying it into the cluster, or set the offsets that an earlier run has left."""
    if (left := await left_by_earlier_run(client, store, checkpoint)) is not None:
        refused = await state_restore.restore_groups(client, left)
        return RestoreOutcome(left, refused_groups=refused, has_only_groups=True)
    note_empty_topics(checkpoint)
    present = None if checkpoint.access is None else read_cluster_state(client, is_whole=True)
    left_out = await check_files(store, checkpoint, reads_objects=False)
    whole = checkpoint
    checkpoint = _without(checkpoint, left_out)
    topics = TopicRestore(client, store, checkpoint, choices)
    await topics.check()
    confirm_compaction(client, checkpoint.topics, choices)
    schemas = schemas_to_restore(client, checkpoint)
    outcome = RestoreOutcome(checkpoint)
    outcome.damaged = {name: f"topic {choices.prefix}{name}: {error}" for name, error in left_out.items()}
    if not topics.is_opening and (running := await running_groups(client, checkpoint)):
        current().confirm(
            f"These groups have members or workers, so their offsets can't be restored: {names_text(running)}. "
            "Stop them first. Or continue, and let them start by their auto.offset.reset?"
        )
    if present is not None and present.access is not None and checkpoint.access is not None:
        outcome.problems += await state_restore.restore_access(client, checkpoint.access, present.access)
        outcome.problems += await state_restore.restore_settings(client, whole, present)
    import_copy(client, schemas)
    await _write(client, topics, outcome, present)
    return outcome


def _without(checkpoint: Checkpoint, names: Collection[str]) -> Checkpoint:
    """Return the checkpoint without these topics, and so without their groups' offsets and their schedules."""
    return keep_topics(checkpoint, lambda topic: topic.name not in names) if names else checkpoint


async def _write(client: HttpClient, topics: TopicRestore, outcome: RestoreOutcome, present: Checkpoint | None) -> None:
    """Restore the records, the schedules, the groups' offsets and the quotas, and finally make the topics writable.

    Each item that the cluster refuses is noted in `outcome`.
    """
    checkpoint = groups = outcome.attempted
    try:
        if topics.is_opening:  # the groups may have gone on in the topics that are writable already
            groups = groups_behind(checkpoint, read_cluster_state(client, is_whole=False))
        else:
            outcome.problems += await topics.write_records()
            checkpoint = groups = outcome.attempted = _without(checkpoint, topics.damaged)
            for name, error in topics.damaged.items():
                outcome.damaged[name] = (
                    f"topic {topics.prefix}{name}: {error}. It is read-only, and has its records up to that file, but "
                    "no offsets of groups. Delete it before you restore another checkpoint"
                )
            outcome.problems += await restore_schedules(client, checkpoint, topics.prefix)
        outcome.refused_groups = await state_restore.restore_groups(client, groups)
        if present is not None and present.access is not None and checkpoint.access is not None:
            outcome.problems += state_restore.restore_quotas(client, checkpoint.access, present.access)
        topics.open()
    except MissingFileError:
        # Do not promise that the same command will continue, because it can't if `kraft backup --keep` has deleted the
        # file. `explaining_deletion` reports that case.
        current().notice("The restore is not complete, and its topics are read-only.")
        raise
    except (Failure, StoreError):
        current().notice(
            "The restore is not complete, and its topics are read-only: run the same command again to resume it."
        )
        raise
