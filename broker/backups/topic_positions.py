"""Notes where the groups and queues of a topic stand, for the audit entry of the topic's deletion.

A backup has older positions. With the entry, `kraft restore --audit-log` does not repeat the work since then.
"""

import asyncio

import msgspec

from archive.group_offsets import GroupOffset, QueuePosition
from broker.access.changes import Fields, old_fields
from broker.calls.broker_calls import BrokerCalls
from broker.errors import OutcomeUnknownError
from broker.groups.all_offsets import collect_all_offsets
from metadata.image import Image
from metadata.requests import DeleteTopicRequest
from wire.errors import RefusedError
from wire.identifiers import uuid_to_text


async def position_fields(request: DeleteTopicRequest, image: Image, calls: BrokerCalls, timeout_s: float) -> Fields:
    """Return the fields `topic_id`, `positions` and `positions_count`. No outage of a coordinator stops a deletion.

    `positions` has as many groups as fit, and is None if they are unknown.
    """
    topic = image.topics.get(request.topic_id) if request.topic_id else image.topic(request.name or "")
    if topic is None:
        return {}
    fields: Fields = {"topic_id": uuid_to_text(topic.topic_id), "positions": None}
    try:
        async with asyncio.timeout(timeout_s):
            groups = await collect_all_offsets(image, calls, topic)
    except (RefusedError, OutcomeUnknownError, TimeoutError):
        return fields
    smallest_first = sorted(groups.items(), key=lambda group: sum(map(_size, group[1])))
    entries = (
        (group_id, {f"{topic.name}-{offset.partition}": _position(offset) for offset in offsets})
        for group_id, offsets in smallest_first
    )
    fitting = old_fields(entries, len(groups))
    return fields | {"positions": fitting["old"], "positions_count": len(groups)}


def _size(offset: GroupOffset) -> int:
    return 1 if offset.queue is None else 2 + len(offset.queue.unfinished) + len(offset.queue.cancels)


def _position(offset: GroupOffset) -> object:
    """Return a consumer group's offset, or a queue's position, which lacks the secret key of its seals."""
    if (queue := offset.queue) is None:
        return offset.offset
    position = QueuePosition(
        next_offset=queue.next_offset,
        unfinished=queue.unfinished,
        dead_count=queue.dead_count,
        waiting_letters=() if queue.letters is None else queue.letters.waiting,
        replayed_letters=() if queue.letters is None else queue.letters.replayed,
        cancelled_count=queue.cancelled_count,
        cancels=tuple((at, kind) for at, kind in queue.cancels if at >= queue.next_offset or kind == "requested"),
    )
    return msgspec.to_builtins(position)
