"""`kraft restore --audit-log`: gives groups and queues the positions that they had when their topic was deleted.

The positions replace those of the checkpoint before the restore sets them. So they are capped at the restored records
like any others, and are in place before a producer or a schedule can write.
"""

from collections.abc import Iterable, Iterator

import msgspec
from msgspec.structs import replace

from archive.checkpoints import Checkpoint
from archive.group_offsets import GroupOffset, QueueCopy, QueuePosition, SealedLetters
from cli.backups.checkpoint_texts import names_text
from cli.terminal.failure import Failure
from cli.terminal.invocation import current
from wire.identifiers import uuid_to_text


class Deletion(msgspec.Struct):
    """The audit entry of a deleted topic, as `broker/backups/topic_positions.py` fills it."""

    change: str
    outcome: str
    topic_id: str
    positions: dict[str, dict[str, int | QueuePosition]]
    positions_count: int


def read_deletions(lines: Iterable[bytes]) -> dict[str, Deletion]:
    """Return the deletions in a node's log that have positions, by the topic's id. A line may have a prefix."""
    deletions: dict[str, Deletion] = {}
    for line in lines:
        if b'"delete topic"' not in line:
            continue
        try:
            deletion = msgspec.json.decode(line[line.find(b"{") :], type=Deletion)
        except (msgspec.DecodeError, UnicodeError):
            continue
        if deletion.outcome == "done":
            deletions[deletion.topic_id] = deletion
        elif deletion.outcome in ("unknown", "REQUEST_TIMED_OUT"):
            deletions.setdefault(deletion.topic_id, deletion)
    return deletions


def with_positions(checkpoint: Checkpoint, deletions: dict[str, Deletion]) -> Checkpoint:
    """Return the checkpoint with the positions of these deletions. Raises Failure if none is of one of its topics.

    Topics are matched by id, because the positions in a later topic of the same name would skip records.
    """
    found = {topic.name: deletions.get(uuid_to_text(topic.topic_id)) for topic in checkpoint.topics}
    if not any(found.values()):
        raise Failure(
            f"--audit-log has no JSON line with the positions at the deletion of {names_text(list(found))}, and "
            "nothing was changed: give the logs of all nodes, or leave the option out to get the backup's positions"
        )
    groups = {
        group_id: {(offset.topic, offset.partition): offset for offset in offsets}
        for group_id, offsets in checkpoint.groups.items()
    }
    for name, deletion in found.items():
        if deletion is None or len(deletion.positions) < deletion.positions_count:
            current().notice(f"The audit log lacks positions in topic {name}. The backup's are used for those.")
        for group_id, partition, position in _positions_in(name, deletion):
            offsets = groups.setdefault(group_id, {})
            offsets[name, partition] = _moved(offsets.get((name, partition), GroupOffset(name, partition, 0)), position)
    return replace(checkpoint, groups={group_id: tuple(offsets.values()) for group_id, offsets in groups.items()})


def _positions_in(name: str, deletion: Deletion | None) -> Iterator[tuple[str, int, int | QueuePosition]]:
    for group_id, positions in ({} if deletion is None else deletion.positions).items():
        for partition, position in positions.items():
            index = partition.removeprefix(f"{name}-")
            if not index.isdecimal():
                raise Failure(f"--audit-log has a position in {partition!r}, which is no partition of topic {name}")
            yield group_id, int(index), position


def _moved(backed_up: GroupOffset, position: int | QueuePosition) -> GroupOffset:
    if isinstance(position, int):
        metadata = backed_up.metadata if position == backed_up.offset else ""
        return GroupOffset(backed_up.topic, backed_up.partition, position, metadata)
    queue = backed_up.queue or QueueCopy(
        next_offset=0, unfinished=(), dead_count=0, dropped_count=0, expired_count=0, has_presets=None
    )
    if queue.letters is None and position.waiting_letters:
        # The backup lacks the key with which these letters could be retried, so their jobs must run again.
        start = min(position.start_offset, *(lowest_offset for _, _, lowest_offset in position.waiting_letters))
        if start > queue.next_offset:
            queue = replace(queue, next_offset=start, unfinished=())
    else:
        queue = replace(
            queue,
            next_offset=position.next_offset,
            unfinished=position.unfinished,
            dead_count=position.dead_count,
            letters=queue.letters
            and SealedLetters(queue.letters.seal_key, position.waiting_letters, replayed=position.replayed_letters),
        )
    queue = _with_cancels(queue, position)
    start = queue.unfinished[0].first_offset if queue.unfinished else queue.next_offset
    return GroupOffset(backed_up.topic, backed_up.partition, start, queue=queue)


def _with_cancels(queue: QueueCopy, position: QueuePosition) -> QueueCopy:
    """Add the cancels since the backup, without which their jobs would run (Q2)."""
    cancels = dict(queue.cancels)
    for offset, kind in position.cancels:
        # Only a job that the restored queue has reached can be running.
        cancels[offset] = "finished" if kind == "requested" and offset >= queue.next_offset else kind
    cancelled_count = max(queue.cancelled_count, position.cancelled_count)
    return replace(queue, cancels=tuple(sorted(cancels.items())), cancelled_count=cancelled_count)
