"""Restores what a checkpoint holds besides topics: users, ACLs, settings, the groups' offsets, and quotas.

Users, ACLs, settings and quotas that the cluster already has stay as they are, and access control only gets stricter.
So every step can be repeated. The argument `present` is the cluster's own state before the restore.

An item that the cluster refuses does not stop the restore of the records. Each step returns a message for each such
item.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from http import HTTPStatus
from typing import Final, NamedTuple, TypeVar, cast

import msgspec

from archive.checkpoints import GROUP_SETTINGS, SCHEDULES, SCHEMAS, AccessCopy, Checkpoint, group_settings_of
from archive.group_offsets import GroupOffset
from broker.steps import runs
from cli.access.copied_rules import create_acls, set_quotas
from cli.backups.checkpoint_texts import lines_text, names_text
from cli.backups.group_requests import (
    any_prefix_call,
    commit_call,
    configs_call,
    group_text,
    offsets_at_once,
    queue_restore_call,
)
from cli.backups.left_groups import partition_ends
from cli.backups.topic_restore import STORE_SETTINGS
from cli.backups.workers import in_threads
from cli.client.http_client import HttpClient, RequestFailure
from cli.client.smaller_requests import ask_in_parts
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import current
from cli.terminal.plain_text import printable
from kraft_log.api_types import (
    AlteredConfig,
    AlteredQuota,
    OffsetToCommit,
    RestoredPartition,
    ShareGroupRestore,
)
from kraft_log.core.protocol.calls import Call
from metadata.access.access_state import AccessControl
from metadata.access.acls import Acl, Permission
from metadata.access.credentials import Credentials
from metadata.access.quota_rules import ANY
from metadata.group_configs import DEAD_LETTER_TOPIC

PLAIN_RANGES_MAX: Final = 22_000
"""The most ranges of jobs that fit into a request as objects. Only waiting retries make more."""
KNOWN_SECTIONS: Final = frozenset({SCHEMAS, SCHEDULES, GROUP_SETTINGS})
ENTRIES_AT_ONCE: Final = 1_000
_REFUSALS: Final = frozenset({400, 404, 409, 413, 422})
_STRICTNESS: Final = (None, AccessControl.OFF, AccessControl.REPORT, AccessControl.ON)


T = TypeVar("T")


@contextmanager
def _noting_refusal(problems: list[str], item: str) -> Iterator[None]:
    """Add a message to `problems` instead of raising, if the cluster refuses this particular item.

    Every other failure is raised, because the same command can succeed when it is run again.
    """
    try:
        yield
    except RequestFailure as failure:
        if failure.status not in _REFUSALS:
            raise
        problems.append(printable(f"{item}: {failure.message}"))


def _send_all(send: Callable[[Sequence[T]], object], entries: Sequence[T], describe: Callable[[T], str]) -> list[str]:
    """Send the entries in large requests, and return a message for each entry that the cluster refuses.

    One bad entry makes the cluster refuse a whole request, so the entries of a refused request are then sent singly.
    """
    problems: list[str] = []
    for some in runs(entries, ENTRIES_AT_ONCE):
        refusals: list[str] = []
        with _noting_refusal(refusals, ""):
            send(some)
        if not refusals:
            continue
        for entry in some:
            with _noting_refusal(problems, describe(entry)):
                send([entry])
    return problems


async def restore_access(client: HttpClient, access: AccessCopy, present: AccessCopy) -> list[str]:
    """Restore the users, the ACLs and the mode of access control, and return a message for each refused item.

    Call it before any record is written, so that the records are protected from the start.
    """
    problems: list[str] = []

    def create_user(own: HttpClient, name: str) -> None:
        with _noting_refusal(problems, f"user {name}"):
            _create_user(own, name, access.users[name])

    await in_threads(client, [name for name in access.users if name not in present.users], create_user)
    if kept := sorted(name for name, user in access.users.items() if present.users.get(name, user) != user):
        current().notice(f"These users exist, and keep their passwords: {printable(names_text(kept))}.")
    acls = sorted(set(access.acls) - set(present.acls))
    if refused := _create_acls(client, [acl for acl in acls if acl.entry.permission is Permission.DENY]):
        # This is the only refused item that stops the restore. Without the ACL, clients could read records that they
        # were denied.
        raise Failure(lines_text("an ACL that denies was refused; --topics '.*' restores without any ACLs", refused))
    problems += _create_acls(client, [acl for acl in acls if acl.entry.permission is not Permission.DENY])
    if _STRICTNESS.index(access.control) > _STRICTNESS.index(present.control):
        try:
            client.api.update_access_control(msgspec.to_builtins({"control": access.control}))
        except RequestFailure as failure:
            if failure.status != 409:
                raise
            raise Failure(
                f"the backup has access control on, which comes before any record, but {failure.message}. "
                "Its users and ACLs are restored: run this command again with --user NAME",
                ExitCode.DENIED,
            ) from None
    if access.acls and AccessControl.ON not in (access.control, present.control):
        current().notice(
            "The ACLs are restored, but NOT enforced, because access control is on neither in the backup nor here. "
            "Every client may do everything until you run: kraft acl enforce on"
        )
    return problems


def _create_acls(client: HttpClient, acls: list[Acl]) -> list[str]:
    return _send_all(
        lambda some: create_acls(client, some, current().notice),
        acls,
        lambda acl: f"the ACL of {acl.entry.principal} on {group_text(acl.pattern.name)}",
    )


def _create_user(client: HttpClient, name: str, credentials: Credentials) -> None:
    """Create a user with the password verifiers from the checkpoint. It is no error if the user exists already."""
    verifiers = {mechanism.value: msgspec.structs.asdict(credential) for mechanism, credential in credentials.items()}
    try:
        document = msgspec.to_builtins({"user_name": name, "verifiers": verifiers})
        client.api.using(repeatable=True).restore_user(document)
    except RequestFailure as failure:
        if failure.status != 409:
            raise


async def restore_settings(
    client: HttpClient, checkpoint: Checkpoint, present: Checkpoint, *, has_store: bool = False
) -> list[str]:
    """Restore the settings of groups and of all brokers, and return a message for each refused item.

    The brokers' settings are left out if the cluster has other topics, because a new default could delete their
    records. Settings of tiered storage are restored only with `has_store`.
    """
    problems: list[str] = []
    settings = {
        key: value
        for key, value in checkpoint.settings.items()
        if key not in present.settings and (has_store or not key.startswith(STORE_SETTINGS))
    }
    if settings and {topic.name for topic in present.topics} - {topic.name for topic in checkpoint.topics}:
        left_out = ", ".join(f"{key}={value}" for key, value in sorted(settings.items()))
        current().notice(f"This cluster has other topics, so these settings of all brokers are left out: {left_out}.")
    elif settings:
        problems += _send_all(
            lambda some: client.api.update_cluster_configs({"data": some}),
            _changes(settings),
            lambda change: f"the setting {change['name']}",
        )
    existing = group_settings_of(present)
    group_settings = group_settings_of(checkpoint)

    def configure(own: HttpClient, group_id: str) -> None:
        changes = _changes(group_settings[group_id])
        with _noting_refusal(problems, f"the settings of group {group_text(group_id)}"):
            try:
                own.ask(configs_call(group_id, changes))
            except RequestFailure as failure:
                if failure.status != HTTPStatus.BAD_REQUEST or not group_settings[group_id].get(DEAD_LETTER_TOPIC):
                    raise
                # The group may have got its topic under another prefix. Any other refusal comes again.
                own.ask(any_prefix_call(group_id, changes))

    await in_threads(client, [group_id for group_id in group_settings if group_id not in existing], configure)
    if unknown := sorted(checkpoint.sections.keys() - KNOWN_SECTIONS):
        current().notice(f"A later version of Kraft could also restore: {printable(', '.join(unknown))}.")
    return problems


def _changes(configs: Mapping[str, str]) -> list[AlteredConfig]:
    return [{"name": name, "value": value} for name, value in configs.items()]


def restore_quotas(client: HttpClient, access: AccessCopy, present: AccessCopy) -> list[str]:
    """Restore the quotas that the cluster lacks, and return a message for each refused quota.

    Call it after the records are written, because a quota would slow the restore down.
    """
    existing = dict(present.quotas)
    changes: list[AlteredQuota] = []
    for entity, limits in access.quotas:
        if entity not in existing:
            names = {field: name for field, name in msgspec.structs.asdict(entity).items() if name is not None}
            changes.append(
                msgspec.to_builtins(
                    {"entity": {key: None if name == ANY else name for key, name in names.items()}, "limits": limits}
                )
            )
    return _send_all(
        lambda some: set_quotas(client, some),
        changes,
        lambda change: f"the quota of {change['entity']}",
    )


class GroupRefusal(NamedTuple):
    message: str
    lacks_memory: bool


async def restore_groups(client: HttpClient, checkpoint: Checkpoint) -> dict[str, GroupRefusal]:
    """Commit the groups' offsets, without leader epochs and capped at the ends of the restored partitions (R5).

    Returns the refusal of each group whose offsets the cluster has refused, by group id.
    """
    ends = partition_ends(checkpoint)
    refused: dict[str, GroupRefusal] = {}

    def commit(own: HttpClient, group: tuple[str, tuple[GroupOffset, ...]]) -> None:
        group_id, committed = group
        kept = [
            (position, end)
            for position in committed
            if (end := ends.get((position.topic, position.partition))) is not None
        ]
        try:
            for call in (*_commits(group_id, kept), *queue_restores(group_id, kept)):
                ask_in_parts(own, call, patient=True)
        except RequestFailure as failure:
            if failure.status not in _REFUSALS:
                raise
            message = printable(f"the offsets of group {group_text(group_id)}: {failure.message}")
            refused[group_id] = GroupRefusal(message, lacks_memory=failure.document.get("cause") == "state_limit")

    await in_threads(client, checkpoint.groups.items(), commit)
    return refused


def _commits(group_id: str, kept: list[tuple[GroupOffset, int]]) -> Iterator[Call[object]]:
    """Yield the calls that commit a consumer group's offsets. `kept` pairs each offset with its partition's end."""
    offsets: list[OffsetToCommit] = [
        {
            "topic_name": position.topic,
            "partition_id": position.partition,
            "offset": min(position.offset, end),
            "metadata": position.metadata,
        }
        for position, end in kept
        if position.offset >= 0 and position.queue is None
    ]
    for some in runs(offsets, offsets_at_once(group_id)):
        yield commit_call(group_id, {"offsets": some})


def queue_restores(
    group_id: str, kept: list[tuple[GroupOffset, int]], *, is_copy: bool = False
) -> Iterator[Call[object]]:
    """Yield the calls that restore a share group's queues, and nothing for a consumer group.

    `kept` pairs each offset with the end of its partition's copy. Jobs beyond that end are left out. `is_copy` is for a
    mirror, whose states replace none that the group has set in this cluster.
    """
    partitions: list[RestoredPartition] = []
    entries_count = 0
    for index, (position, end) in enumerate(kept):
        if (queue := position.queue) is None:
            return
        ranges = [
            msgspec.structs.asdict(jobs) | {"count": min(jobs.count, end - jobs.first_offset)}
            for jobs in queue.unfinished
            if jobs.first_offset < end
        ]
        partition = msgspec.structs.asdict(queue) | {
            "topic_name": position.topic,
            "partition_id": position.partition,
            "next_offset": min(queue.next_offset, end),
            "unfinished": ranges,
        }
        del partition["has_presets"], partition["has_preset_delays"], partition["letters"]
        del partition["cancels"], partition["cancelled_count"]
        if len(ranges) > PLAIN_RANGES_MAX:
            del partition["unfinished"]
            partition["compact_unfinished"] = [" ".join(map(str, jobs.values())) for jobs in ranges]
        if queue.cancels or queue.cancelled_count:
            cancels = [cancel for cancel in queue.cancels if cancel[0] < end]
            partition |= {"cancels": cancels, "cancelled_count": queue.cancelled_count}
            entries_count += len(cancels)
        if queue.letters is not None:
            partition |= {"seal_key": queue.letters.seal_key, "waiting_letters": queue.letters.waiting}
            partition |= {"copied_letters": queue.letters.copied} if queue.letters.copied else {}
            partition |= {"replayed_letters": queue.letters.replayed} if queue.letters.replayed else {}
            entries_count += len(queue.letters.waiting)
        partitions.append(cast("RestoredPartition", partition))  # the stored state has the names of the route
        entries_count += 1 + len(queue.unfinished)
        if entries_count >= offsets_at_once(group_id) or index == len(kept) - 1:
            body: ShareGroupRestore = {"partitions": partitions, "has_presets": queue.has_presets}
            if not queue.has_preset_delays:
                body["has_preset_delays"] = False
            if is_copy:
                body = {"partitions": partitions, "is_copy": True}
            yield queue_restore_call(group_id, body)
            partitions = []
            entries_count = 0
