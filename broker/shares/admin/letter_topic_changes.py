"""Refuses to take a queue away from the dead-letter topic in which its dead letters wait (S37).

Retries and retention look for a queue's letters only in its present dead-letter topic. Letters that wait in any other
topic do not count here, so that an operator can always go back to that topic.
"""

import asyncio
import shlex

from broker.errors import OutcomeUnknownError
from broker.groups.share.coordinator import NAME_SHOWN_MAX
from broker.shares.context import ShareContext
from broker.shares.presets import read_presets
from broker.shares.retention.needs import HasWaitingLetters
from metadata.dead_letter_topics import preset_name
from metadata.group_configs import DEAD_LETTER_TOPIC
from metadata.requests import AlterGroupConfigsRequest
from wire.errors import ErrorCode, RefusedError


async def check_letter_topic_change(context: ShareContext, request: AlterGroupConfigsRequest, timeout_s: float) -> None:
    """Raise RefusedError if the request would orphan dead letters, or if the coordinator can't rule that out."""
    image = context.node.image
    group_id = request.group_id
    own = image.group_configs.get(group_id, {}).get(DEAD_LETTER_TOPIC)
    new_own = _own_name_after(request, own)
    if new_own == own:
        return
    topic = image.topic(preset_name(group_id) if own is None else own)
    if topic is None or not context.groups.has_topic:
        return
    presets = await read_presets(context, group_id, timeout_s)
    new_name = presets.get(DEAD_LETTER_TOPIC, "") if new_own is None else new_own
    old_name = presets.get(DEAD_LETTER_TOPIC) if own is None else own
    if topic.name != old_name or topic.name == new_name:
        return
    try:
        async with asyncio.timeout(timeout_s):
            has_letters = await context.ask_coordinator(group_id, HasWaitingLetters(group_id, topic.topic_id))
    except (RefusedError, OutcomeUnknownError, TimeoutError) as error:
        cause = "the group's coordinator does not respond" if isinstance(error, TimeoutError) else error.message
        reason = f"nothing was changed, because dead letters may wait in {topic.name} ({cause}): try again"
        raise RefusedError(ErrorCode.COORDINATOR_NOT_AVAILABLE, reason) from None
    if has_letters:
        name = shlex.quote(group_id[:NAME_SHOWN_MAX])
        raise RefusedError(
            ErrorCode.INVALID_CONFIG,
            f"config {DEAD_LETTER_TOPIC!r} can't be changed while dead letters of queue {name} wait in {topic.name}, "
            f"because they could not be retried afterwards: first retry them with `kraft group retry {name}`, or give "
            "them up with --discard",
        )


def _own_name_after(request: AlterGroupConfigsRequest, own: str | None) -> str | None:
    """Return the group's own value of the setting after the request, or None if the group then has none."""
    for change in request.changes:
        if change.name == DEAD_LETTER_TOPIC:
            is_deleted = change.operation == "DELETE" or change.value is None
            return None if is_deleted else str(change.value).strip()
    return None if request.replaces else own
