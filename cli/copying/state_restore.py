"""Restores what a checkpoint holds besides topics: users, ACLs, settings, the groups' offsets, and quotas.

Whatever the cluster has of these stays, and access control only gets stricter. So every step can be repeated.
`present` is the cluster's own state before the restore.
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final

import msgspec

from archive.checkpoints import GROUP_SETTINGS, SCHEMAS, AccessCopy, Checkpoint, group_settings_of
from archive.group_offsets import GroupOffset
from broker.steps import runs
from cli.client.http_client import CLUSTER, HttpClient, RequestFailure, segment
from cli.copying.checkpoint_texts import names_text
from cli.copying.topic_restore import STORE_SETTINGS
from cli.copying.workers import in_threads
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import current
from cli.terminal.plain_text import printable
from metadata.access.access_state import AccessControl
from metadata.access.acls import Acl
from metadata.access.credentials import Credentials
from metadata.access.quota_rules import ANY

KNOWN_SECTIONS: Final = frozenset({SCHEMAS, GROUP_SETTINGS})
ENTRIES_AT_ONCE: Final = 1_000
_STRICTNESS: Final = (None, AccessControl.OFF, AccessControl.REPORT, AccessControl.ON)


async def restore_access(client: HttpClient, access: AccessCopy, present: AccessCopy) -> None:
    """Users, ACLs and the mode of access control. Call it before any record is written."""
    await in_threads(client, [one for one in access.users.items() if one[0] not in present.users], _create_user)
    if kept := sorted(name for name, user in access.users.items() if present.users.get(name, user) != user):
        current().notice(f"These users exist, and keep their passwords: {printable(names_text(kept))}.")
    for acls in runs(sorted(set(access.acls) - set(present.acls)), ENTRIES_AT_ONCE):
        client.send("POST", f"{CLUSTER}/acls:batch", {"data": [acl_document(acl) for acl in acls]}, repeatable=True)
    if _STRICTNESS.index(access.control) > _STRICTNESS.index(present.control):
        try:
            client.send("PUT", f"{CLUSTER}/access-control", {"control": access.control}, repeatable=True)
        except RequestFailure as failure:
            if failure.status != 409:
                raise
            raise Failure(
                f"the backup has access control on, which comes before any record, but {failure.message}. "
                "Its users and ACLs are restored: run this command again with --user NAME",
                ExitCode.DENIED,
            ) from None


def _create_user(client: HttpClient, user: tuple[str, Credentials]) -> None:
    name, credentials = user
    verifiers = {mechanism.value: msgspec.structs.asdict(one) for mechanism, one in credentials.items()}
    try:
        document = msgspec.to_builtins({"user_name": name, "verifiers": verifiers})
        client.send("POST", f"{CLUSTER}/users:restore", document, repeatable=True)
    except RequestFailure as failure:
        if failure.status != 409:
            raise


def acl_document(acl: Acl) -> dict[str, str]:
    return {
        "resource_type": acl.pattern.resource_type.name,
        "resource_name": acl.pattern.name,
        "pattern_type": acl.pattern.pattern_type.name,
        "principal": acl.entry.principal,
        "host": acl.entry.host,
        "operation": acl.entry.operation.name,
        "permission": acl.entry.permission.name,
    }


async def restore_settings(
    client: HttpClient, checkpoint: Checkpoint, present: Checkpoint, *, has_store: bool = False
) -> None:
    """Those of groups, and those of all brokers unless the cluster has other topics: a default could delete records."""
    settings = {
        key: value
        for key, value in checkpoint.settings.items()
        if key not in present.settings and (has_store or not key.startswith(STORE_SETTINGS))
    }
    if settings and {topic.name for topic in present.topics} - {topic.name for topic in checkpoint.topics}:
        left_out = ", ".join(f"{key}={value}" for key, value in sorted(settings.items()))
        current().notice(f"This cluster has other topics, so these settings of all brokers are left out: {left_out}.")
    elif settings:
        _alter_configs(client, (f"{CLUSTER}/broker-configs", settings))
    existing = group_settings_of(present)
    groups = [one for one in group_settings_of(checkpoint).items() if one[0] not in existing]
    await in_threads(
        client, [(f"{CLUSTER}/groups/{segment(name)}/configs", own) for name, own in groups], _alter_configs
    )
    if unknown := sorted(checkpoint.sections.keys() - KNOWN_SECTIONS):
        current().notice(f"A later version of Kraft could also restore: {printable(', '.join(unknown))}.")


def _alter_configs(client: HttpClient, job: tuple[str, Mapping[str, str]]) -> None:
    path, configs = job
    changes = [{"name": name, "value": value} for name, value in configs.items()]
    client.send("POST", f"{path}:alter", {"data": changes}, repeatable=True)


def restore_quotas(client: HttpClient, access: AccessCopy, present: AccessCopy) -> None:
    """Call it after the records, which a quota would slow down."""
    existing = dict(present.quotas)
    changes: list[dict[str, Any]] = []
    for entity, limits in access.quotas:
        if entity not in existing:
            names = {field: name for field, name in msgspec.structs.asdict(entity).items() if name is not None}
            changes.append(
                {"entity": {key: None if one == ANY else one for key, one in names.items()}, "limits": limits}
            )
    for some in runs(changes, ENTRIES_AT_ONCE):
        client.send("POST", f"{CLUSTER}/quotas:alter", {"data": some}, repeatable=True)


def running_groups(client: HttpClient, checkpoint: Checkpoint) -> list[str]:
    """The checkpoint's groups that have members here; their offsets can't be set."""
    rows = client.get_list(f"{CLUSTER}/consumer-groups") if checkpoint.groups else []
    return [
        row["consumer_group_id"]
        for row in rows
        if row["members_count"] and row["consumer_group_id"] in checkpoint.groups
    ]


async def restore_groups(client: HttpClient, checkpoint: Checkpoint) -> list[str]:
    """Commit the groups' offsets, without leader epochs and at most at the ends of the copies (R5).

    Returns why some groups were left as they are.
    """
    ends = {
        (topic.name, index): copy.end_offset
        for topic in checkpoint.topics
        for index, copy in enumerate(topic.partitions)
    }
    problems = []

    def commit(own: HttpClient, group: tuple[str, tuple[GroupOffset, ...]]) -> None:
        group_id, committed = group
        kept = [(one, end) for one in committed if (end := ends.get((one.topic, one.partition))) is not None]
        try:
            for path, document in (*_commits(segment(group_id), kept), *_queue_restores(segment(group_id), kept)):
                own.send("POST", path, document, repeatable=True, patient=True)
        except RequestFailure as failure:
            if failure.status not in {400, 404, 409, 413}:
                raise
            problems.append(printable(f"the offsets of group {group_id}: {failure.message}"))

    await in_threads(client, checkpoint.groups.items(), commit)
    return sorted(problems)


def _commits(group: str, kept: list[tuple[GroupOffset, int]]) -> Iterator[tuple[str, object]]:
    """Paths and bodies; `kept` has the end of each partition's copy."""
    offsets = [
        {
            "topic_name": one.topic,
            "partition_id": one.partition,
            "offset": min(one.offset, end),
            "metadata": one.metadata,
        }
        for one, end in kept
        if one.offset >= 0 and one.queue is None
    ]
    for some in runs(offsets, ENTRIES_AT_ONCE):
        yield f"{CLUSTER}/consumer-groups/{group}/offsets:commit", {"offsets": some}


def _queue_restores(group: str, kept: list[tuple[GroupOffset, int]]) -> Iterator[tuple[str, object]]:
    """As `_commits`, for a share group."""
    partitions: list[dict[str, Any]] = []
    entries_count = 0
    for index, (one, end) in enumerate(kept):
        if (queue := one.queue) is None:
            return
        partition = msgspec.structs.asdict(queue) | {
            "topic_name": one.topic,
            "partition_id": one.partition,
            "next_offset": min(queue.next_offset, end),
            "unfinished": [
                msgspec.structs.asdict(jobs) | {"count": min(jobs.count, end - jobs.first_offset)}
                for jobs in queue.unfinished
                if jobs.first_offset < end
            ],
        }
        del partition["has_presets"]
        partitions.append(partition)
        entries_count += 1 + len(queue.unfinished)
        if entries_count >= ENTRIES_AT_ONCE or index == len(kept) - 1:
            document = {"partitions": partitions, "has_presets": queue.has_presets}
            yield f"{CLUSTER}/share-groups/{group}/offsets:restore", document
            partitions, entries_count = [], 0
