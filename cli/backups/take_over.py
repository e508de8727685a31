"""`kraft restore --take-over`: a cluster adopts the store of a lost cluster, or gets its own store back.

Uncompacted topics keep their ids, and their records stay in the store. The other topics are copied as in any restore.
The cluster becomes the store's owner only when everything is copied. Until then nothing in the store has changed, and
the same command continues an interrupted run.

The copied topics stay read-only until the cluster is the owner, with a mark in their `mirror.source`. The mark proves
to a later run that these topics are copies. It also lets that run and the health check recognize a take-over that was
interrupted at its very end.
"""

import time
from collections import defaultdict
from collections.abc import Collection, Mapping
from typing import Any, cast

from msgspec.structs import replace

from archive.checkpoints import Checkpoint, is_adoptable
from archive.store import Store
from cli.backups import state_restore
from cli.backups.checkpoint_texts import NAMED_MAX, lines_text, names_text, note_empty_topics, time_text
from cli.backups.cluster_state import keep_topics, read_cluster_state
from cli.backups.damaged_topics import DamagedTopics, find_damaged_topics, find_lost_objects
from cli.backups.left_groups import running_groups
from cli.backups.restore_outcome import RestoreOutcome
from cli.backups.schedule_copies import note_revived_schedules, restore_schedules
from cli.backups.schema_restore import schemas_to_restore
from cli.backups.store_checkpoint import write_checkpoint
from cli.backups.topic_restore import TopicChoices, TopicRestore, confirm_compaction, end_of
from cli.changes.configs import opening_changes
from cli.changes.questions import confirm_loss
from cli.client.cluster_partitions import list_topics
from cli.client.concurrent_requests import ask_each
from cli.client.http_client import HttpClient, RequestFailure
from cli.schemas.registry_copies import import_copy
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import current
from cli.terminal.plain_text import printable
from cli.terminal.rendering import duration
from kraft_log.api_types import Adoption, AdoptionData, NewestCheckpoint
from kraft_log.core.protocol.calls import Call, T
from kraft_log.core.requests.session import CALLS
from metadata.remote.topic_rules import DAMAGED_SOURCE, TAKE_OVER_MARK
from metadata.topic_configs import is_protected

ADOPTION_S = 600.0


async def take_over(
    client: HttpClient, store: Store, checkpoint: Checkpoint, choices: TopicChoices, *, newest_number: int
) -> RestoreOutcome:
    """Restore a checkpoint of a cluster's store, and make this cluster the store's owner.

    `newest_number` is the number of the store's newest checkpoint, which is higher than that of `checkpoint` if the
    operator has chosen an earlier checkpoint.
    """
    plan = _plan(store, checkpoint, newest_number)
    adoption = cast("Adoption", plan) | {"replication_factor": choices.replication_factor, "configs": choices.configs}
    present = read_cluster_state(client, is_whole=True)
    assert checkpoint.access is not None
    assert present.access is not None
    sources = _mirror_sources(client)
    known = {topic.topic_id for topic in present.topics if sources.get(topic.name) == DAMAGED_SOURCE}
    known_names = [topic.name for topic in checkpoint.topics if topic.topic_id in known and not is_adoptable(topic)]
    is_owner, unreadable = _validate(client, adoption)
    if is_owner:
        outcome = await _finish_earlier_run(client, checkpoint, present, sources)
        outcome.problems += unreadable
        return outcome
    present_ids = {topic.topic_id for topic in present.topics} - known
    own = _own_topics(checkpoint, present, present_ids, sources)
    _check_abandoned(checkpoint, sources, {topic.name for topic in checkpoint.topics})
    _check_expiry(checkpoint, choices, present_ids)
    _check_compacted(client, checkpoint, own)
    copied = keep_topics(checkpoint, lambda topic: not is_adoptable(topic) and topic.name not in own)
    note_empty_topics(copied)
    damaged = await find_damaged_topics(store, copied, known_names)
    if damaged.reasons:
        adoption["damaged_topics"] = damaged.new_names
        _validate(client, adoption)
    topics = TopicRestore(client, store, damaged.without_damage(copied), choices, mark=TAKE_OVER_MARK)
    await topics.check()
    confirm_compaction(client, checkpoint.topics, choices)
    schemas = schemas_to_restore(client, checkpoint)
    groups = _without_present_offsets(damaged.without_damage(checkpoint), present)
    lost = await find_lost_objects(store, checkpoint)
    if lost:
        heading = "Files are missing in remote storage. Unless a disk has their records, readers will wait there"
        current().notice(lines_text(heading, sorted(line for lines in lost.values() for line in lines)))
    running = await running_groups(client, groups)
    note_revived_schedules(keep_topics(checkpoint, lambda topic: topic.name in own))
    _confirm(client, store, checkpoint, damaged, running, plan=plan, is_newest=newest_number == checkpoint.number)
    # Up to here this run has only checked, and has changed nothing.
    problems = await state_restore.restore_access(client, checkpoint.access, present.access)
    problems += await state_restore.restore_settings(client, checkpoint, present, has_store=True)
    import_copy(client, schemas)
    _adopt(client, adoption)
    problems += await topics.write_records()
    problems += await restore_schedules(client, checkpoint)
    refused_groups = await state_restore.restore_groups(client, groups)
    if not choices.allows_expiry:
        _check_queues_restored(groups, refused_groups)
    problems += state_restore.restore_quotas(client, checkpoint.access, present.access)
    _send(client, CALLS.take_over_store(plan))
    topics.open()
    _finish(client, checkpoint)
    # The leaders of the cluster's own topics may have the records on their disks, and then upload them again.
    lacking = sorted(line for name, lines in lost.items() if name not in own for line in lines)
    advice = "Put it back, or let `kraft status` name the command that discards the records"
    problems = [*(f"{line}. {advice}" for line in lacking), *damaged.problems(store.url), *unreadable, *problems]
    return RestoreOutcome(replace(damaged.without_damage(checkpoint), groups=groups.groups), problems, refused_groups)


async def _finish_earlier_run(
    client: HttpClient, checkpoint: Checkpoint, present: Checkpoint, sources: dict[str, str]
) -> RestoreOutcome:
    current().notice(
        "An earlier run has made this cluster the owner of the remote storage, and this run finishes the take-over."
    )
    damaged = sorted(name for name, source in sources.items() if source == DAMAGED_SOURCE)
    intact = keep_topics(checkpoint, lambda topic: topic.name not in damaged)
    refused_groups = await state_restore.restore_groups(client, _without_present_offsets(intact, present))
    _finish(client, checkpoint)
    return RestoreOutcome(intact, [f"topic {name}: it is a damaged copy" for name in damaged], refused_groups)


def take_back(client: HttpClient, store: Store, checkpoint: Checkpoint) -> list[str]:
    """Make this cluster the owner of its store again, without taking anything that the last owner has written.

    This is `--after-rehearsal`. The cluster's topics stay as they are. Return a message for each topic whose uploaded
    records that owner has deleted.
    """
    plan = _plan(store, checkpoint, checkpoint.number) | {"after_rehearsal": True}
    is_owner, unreadable = _validate(client, cast("Adoption", plan))
    if not is_owner:
        _check_abandoned(checkpoint, _mirror_sources(client), ())
        confirm_loss(
            client,
            printable(
                f"{_describe(store, checkpoint, is_newest=True)} Everything that this other owner has written there is "
                "deleted, and this cluster's topics stay as they are. Reclaim the remote storage?"
            ),
        )
        _send(client, CALLS.take_over_store(plan))
    _finish(client, checkpoint)
    return unreadable


def _plan(store: Store, checkpoint: Checkpoint, newest_number: int) -> NewestCheckpoint:
    """Return the fields that the requests for the adoption and for the take-over share. Raises Failure for a backup."""
    if checkpoint.token is None or checkpoint.access is None:
        raise Failure(
            f"{store.url} is a backup, not a cluster's remote storage: leave out --take-over", ExitCode.CONFLICT
        )
    plan: NewestCheckpoint = {"checkpoint": checkpoint.number, "token": str(checkpoint.token)}
    return plan if newest_number == checkpoint.number else plan | {"newest_checkpoint": newest_number}


def _adopt(client: HttpClient, adoption: Adoption) -> AdoptionData:
    return _send(client, CALLS.adopt_stored_topics(adoption))


def _validate(client: HttpClient, adoption: Adoption) -> tuple[bool, list[str]]:
    """Have the cluster check that it could adopt the tiered topics.

    Return whether an interrupted run has already made the cluster the store's owner, and a message for each of the
    cluster's topics that can't be read from its start.
    """
    answer = _adopt(client, adoption | {"validate_only": True})
    trims: defaultdict[str, list[str]] = defaultdict(list)
    for partition in answer["unreadable_partitions"]:
        options = f"-p {partition['partition_id']} -o {partition['readable_offset']}"
        trims[partition["topic_name"]].append(f"`kraft topic trim {partition['topic_name']} {options}`")
    return answer["is_owner"], [
        f"topic {name}: the last owner of the remote storage has deleted it or turned off its tiered storage, so its "
        f"records that had left the "
        f"disks are gone, and readers wait for them. Delete it with `kraft topic delete {name}`, or keep the records "
        f"on the disks with {names_text(commands)}{', which `kraft status` names' * (len(commands) > NAMED_MAX)}"
        for name, commands in trims.items()
    ]


def _send(client: HttpClient, call: Call[T]) -> T:
    try:
        return client.ask(call._replace(wait_s=ADOPTION_S), patient=True)
    except RequestFailure as failure:
        failure.message += failure.replicas_hint
        raise


def _mirror_sources(client: HttpClient) -> dict[str, str]:
    """Return the value of `mirror.source` of each topic that has this setting, by topic name."""
    rows = list_topics(client, internal=False)
    return {row["topic_name"]: row["mirror_source"] for row in rows if "mirror_source" in row}


def _finish(client: HttpClient, checkpoint: Checkpoint) -> None:
    """Open the topics that an interrupted run has left read-only, and write the cluster's first own checkpoint."""
    protected = {topic.name for topic in checkpoint.topics if is_protected(topic.configs)}
    for name, source in _mirror_sources(client).items():
        if source.startswith(TAKE_OVER_MARK):
            changes = opening_changes(is_protected=name in protected)
            client.api.using(patient=True).update_topic_config_batch(name, {"data": changes})
    try:
        write_checkpoint(client)
    except Failure as failure:
        current().notice(
            f"This cluster owns the remote storage, but has not written its first checkpoint yet: {failure.message}."
        )


def _is_left_by_take_over(mirror_source: str) -> bool:
    return mirror_source.startswith(TAKE_OVER_MARK) or mirror_source == DAMAGED_SOURCE


def _check_abandoned(checkpoint: Checkpoint, sources: dict[str, str], completed: Collection[str]) -> None:
    """Raise Failure if an interrupted take-over has left partly copied topics that this run will not restore.

    `completed` names the topics that this run will restore. Any other partly copied topic would stay incomplete, and
    `_finish` would still make it writable.
    """
    mark = f"{TAKE_OVER_MARK}{checkpoint.cluster_id}:"
    if names := sorted(name for name, source in sources.items() if source.startswith(mark) and name not in completed):
        raise Failure(
            "an interrupted take-over has copied parts of topics that this one does not restore, and nothing was "
            f"changed: delete them with `kraft topic delete {' '.join(names)}`",
            ExitCode.CONFLICT,
        )


def _own_topics(
    checkpoint: Checkpoint, present: Checkpoint, present_ids: set[Any], sources: dict[str, str]
) -> set[str]:
    """Return the names of the checkpoint's topics that this cluster already has, so that they are not copied.

    Topics are normally compared by id. But a take-over gives new ids to compacted topics and to topics without uploaded
    records. So the name decides if this cluster is a former owner of the store, or if the topic has no records in the
    store. Any other topic with the same name belongs to an application, and the restore refuses it.
    """
    names = {topic.name for topic in present.topics if not _is_left_by_take_over(sources.get(topic.name, ""))}
    is_former_owner = present.cluster_id in checkpoint.former_cluster_ids
    return {
        topic.name
        for topic in checkpoint.topics
        if topic.topic_id in present_ids or (topic.name in names and (is_former_owner or not topic.has_records))
    }


def _check_expiry(checkpoint: Checkpoint, choices: TopicChoices, present_ids: set[Any]) -> None:
    """Raise Failure if the checkpoint is older than the retention of a topic that is to be adopted.

    Retention would then delete all records of that topic at once. That it deletes some records is normal, because it
    only continues where the lost cluster stopped.
    """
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
            "with -c retention.ms=-1, or with another time and -c retention.waits=true, or accept their deletion with "
            "--allow-expiry"
        )
        raise Failure(lines_text(heading, expired), ExitCode.CONFLICT)


def _check_queues_restored(checkpoint: Checkpoint, refused: Mapping[str, state_restore.GroupRefusal]) -> None:
    """Raise Failure if the cluster has refused a queue, whose old jobs would expire once it owns the store (S37)."""
    lines = [
        refused[name].message for name in sorted(refused) if any(offset.queue for offset in checkpoint.groups[name])
    ]
    if lines:
        heading = (
            "the take-over is not complete, because retention would delete the old jobs of these queues: remove the "
            "cause and run this again, or accept that with --allow-expiry"
        )
        raise Failure(lines_text(heading, lines), ExitCode.CONFLICT)


def _check_compacted(client: HttpClient, checkpoint: Checkpoint, own: set[str]) -> None:
    """Raise Failure if a compacted topic that the cluster already has ends earlier than its copy in the store.

    The topic's log will replace that copy, so the newer records in the store would be lost.
    """
    ends = {
        (topic.name, at): copy.end_offset
        for topic in checkpoint.topics
        if topic.has_records and not is_adoptable(topic) and topic.name in own
        for at, copy in enumerate(topic.partitions)
    }
    own_ends = zip(ends, ask_each(client, lambda key: end_of(client, *key), ends), strict=True)
    older = dict.fromkeys(name for (name, at), end in own_ends if end < ends[name, at])
    if older:
        raise Failure(
            "remote storage has newer records of some compacted topics than this cluster, and nothing was changed. If "
            "a "
            "rehearsal wrote them, add --after-rehearsal. Otherwise discard this cluster's records of them with "
            f"`kraft topic delete {' '.join(older)}`, and run this again: it copies them from remote storage",
            ExitCode.CONFLICT,
        )


def _age_ms(checkpoint: Checkpoint) -> int:
    return max(0, time.time_ns() // 1_000_000 - checkpoint.created_ms)


def _without_present_offsets(checkpoint: Checkpoint, present: Checkpoint) -> Checkpoint:
    """Return the checkpoint without the groups' offsets for which the cluster already has a value.

    Such a value must stay, because it is either the cluster's own or was restored by an earlier run.
    """
    groups = {}
    for group_id, offsets in checkpoint.groups.items():
        known = {(committed.topic, committed.partition) for committed in present.groups.get(group_id, ())}
        if lacking := tuple(committed for committed in offsets if (committed.topic, committed.partition) not in known):
            groups[group_id] = lacking
    return replace(checkpoint, groups=groups)


def _describe(store: Store, checkpoint: Checkpoint, *, is_newest: bool) -> str:
    return (
        f"Checkpoint {checkpoint.number}, {'the' if is_newest else 'not the'} newest in {store.url}, is of cluster "
        f"{checkpoint.cluster_id} and {duration(_age_ms(checkpoint))} old ({time_text(checkpoint.created_ms)})."
    )


def _confirm(
    client: HttpClient,
    store: Store,
    checkpoint: Checkpoint,
    damaged: DamagedTopics,
    running: list[str],
    *,
    plan: NewestCheckpoint,
    is_newest: bool,
) -> None:
    sentences = [_describe(store, checkpoint, is_newest=is_newest)]
    if not is_newest:
        sentences.append("What only later checkpoints have is deleted.")
    if replaced := sorted(damaged.earlier_topics):
        sentences.append(f"These topics are damaged, and come from the checkpoint before: {names_text(replaced)}.")
    if unusable := sorted(damaged.reasons.keys() - damaged.earlier_topics.keys()):
        sentences.append(f"These topics are damaged, and will be read-only: {names_text(unusable)}.")
    if running:
        names = names_text(running)
        sentences.append(f"These groups have members or workers, so their offsets can't be restored: {names}.")
    confirm_loss(client, "Take over the remote storage?", [CALLS.take_over_store(plan)], details=sentences)
