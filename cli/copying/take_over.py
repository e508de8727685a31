"""`kraft restore --take-over`: a cluster adopts the store of a lost one, or its own after a restore of older metadata.

Uncompacted topics keep their ids, and their records stay in the store; the others are copied as in any restore. The
cluster becomes the owner last, so until then nothing in the store has changed, and the same command goes on.
The copied topics stay read-only until then: that proves to a later run that they are copies.
"""

import time
from typing import Any

from msgspec.structs import replace

from archive.checkpoints import Checkpoint, is_adoptable
from archive.store import Store
from cli.client.http_client import CLUSTER, HttpClient, RequestFailure
from cli.copying import state_restore
from cli.copying.checkpoint_choice import check_files
from cli.copying.checkpoint_texts import lines_text, names_text, time_text
from cli.copying.cluster_state import keep_topics, read_cluster_state
from cli.copying.schema_restore import schemas_to_restore
from cli.copying.store_checkpoint import write_checkpoint
from cli.copying.topic_restore import TopicChoices, TopicRestore, end_of
from cli.schemas.registry_copies import import_copy
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import current
from cli.terminal.plain_text import printable
from cli.terminal.rendering import duration

ADOPTION_S = 600.0


async def take_over(client: HttpClient, store: Store, checkpoint: Checkpoint, choices: TopicChoices) -> list[str]:
    """Returns a line for each item that was not restored."""
    if checkpoint.token is None or checkpoint.access is None:
        raise Failure(f"{store.url} is a backup, not a cluster's store: leave out --take-over", ExitCode.CONFLICT)
    present = read_cluster_state(client, is_whole=True)
    assert present.access is not None
    present_ids = {topic.topic_id for topic in present.topics}
    newest = {"checkpoint": checkpoint.number, "token": str(checkpoint.token)}
    adoption = newest | {"replication_factor": choices.replication_factor, "configs": choices.configs}
    _send(client, "adopt", adoption | {"validate_only": True})
    _check_expiry(checkpoint, choices, present_ids)
    _check_compacted(client, checkpoint, present_ids)
    copied = keep_topics(checkpoint, lambda one: not is_adoptable(one) and one.topic_id not in present_ids)
    await check_files(store, copied, reads_objects=False)
    topics = TopicRestore(client, store, copied, choices)
    await topics.check()
    schemas = schemas_to_restore(client, checkpoint)
    groups = _without_present_offsets(checkpoint, present)
    _confirm(client, store, groups)
    problems = await state_restore.restore_access(client, checkpoint.access, present.access)
    problems += await state_restore.restore_settings(client, checkpoint, present, has_store=True)
    import_copy(client, schemas)
    _send(client, "adopt", adoption)
    await topics.write_records()
    problems += await state_restore.restore_groups(client, groups)
    problems += state_restore.restore_quotas(client, checkpoint.access, present.access)
    _send(client, "take-over", newest)
    topics.open()
    try:
        write_checkpoint(client)
    except Failure as failure:
        current().notice(f"The store is this cluster's, but its first checkpoint is still to come: {failure.message}.")
    return problems


def _send(client: HttpClient, step: str, document: dict[str, Any]) -> None:
    is_repeatable = step == "adopt"
    try:
        path = f"{CLUSTER}/remote-storage:{step}"
        client.send("POST", path, document, repeatable=is_repeatable, wait_s=ADOPTION_S, patient=True)
    except RequestFailure as failure:
        if "replication_factor" in failure.message:
            failure.message += "; -r sets it"
        raise


def _check_expiry(checkpoint: Checkpoint, choices: TopicChoices, present_ids: set[Any]) -> None:
    """Retention goes on where it was. It is refused only if it would leave nothing of a topic."""
    if choices.allows_expiry or "retention.ms" in choices.configs:
        return
    age_ms = _age_ms(checkpoint)
    expired = [
        f"{topic.name}: retention.ms={topic.retention['retention.ms']}"
        for topic in checkpoint.topics
        if is_adoptable(topic)
        and topic.topic_id not in present_ids
        and any(copy.manifest for copy in topic.partitions)
        and "delete" in topic.retention["cleanup.policy"]
        and 0 <= int(topic.retention["retention.ms"]) < age_ms
    ]
    if expired:
        heading = (
            "the checkpoint is older than the retention of these topics, and nothing was changed: keep their records "
            "with -c retention.ms=-1 or another time, or let them go with --allow-expiry"
        )
        raise Failure(lines_text(heading, expired), ExitCode.CONFLICT)


def _check_compacted(client: HttpClient, checkpoint: Checkpoint, present_ids: set[Any]) -> None:
    """The log of a compacted topic replaces its copy in the store, so it must not be the older one."""
    older = [
        topic.name
        for topic in checkpoint.topics
        if topic.has_records
        and not is_adoptable(topic)
        and topic.topic_id in present_ids
        and any(end_of(client, topic.name, at) < copy.end_offset for at, copy in enumerate(topic.partitions))
    ]
    if older:
        heading = (
            "the store has newer records of these compacted topics than this cluster, and nothing was changed: delete "
            "the topics here, then they are copied from the store"
        )
        raise Failure(lines_text(heading, older), ExitCode.CONFLICT)


def _age_ms(checkpoint: Checkpoint) -> int:
    return max(0, time.time_ns() // 1_000_000 - checkpoint.created_ms)


def _without_present_offsets(checkpoint: Checkpoint, present: Checkpoint) -> Checkpoint:
    """An offset that the cluster has is its own, or that of an earlier run."""
    groups = {}
    for group_id, offsets in checkpoint.groups.items():
        known = {(one.topic, one.partition) for one in present.groups.get(group_id, ())}
        if lacking := tuple(one for one in offsets if (one.topic, one.partition) not in known):
            groups[group_id] = lacking
    return replace(checkpoint, groups=groups)


def _confirm(client: HttpClient, store: Store, checkpoint: Checkpoint) -> None:
    running = state_restore.running_groups(client, checkpoint)
    members = (
        f" These groups have members, so their offsets can't be restored: {names_text(running)}." if running else ""
    )
    current().confirm(
        printable(
            f"Checkpoint {checkpoint.number}, the newest in {store.url}, is of cluster {checkpoint.cluster_id} and "
            f"{duration(_age_ms(checkpoint))} old ({time_text(checkpoint.created_ms)}). If that cluster still "
            f"runs elsewhere, it loses its store.{members} Take the store over?"
        )
    )
