"""Sets up a share group at its declaration or its first acquire over HTTP, with its presets and dead-letter queue."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

from api.http.access.quotas import changing_partitions
from api.http.access.rights import client_rights
from api.http.protocol.errors import ApiError
from api.http.protocol.group_errors import NO_DEAD_LETTERS, OTHER_PROTOCOL
from api.http.routing.context import Context
from broker.errors import OutcomeUnknownError
from broker.groups.share.settings import Presets, safe_presets
from broker.shares.calls import EnlistWorkers
from broker.shares.context import ShareContext
from broker.shares.presets import dead_letter_creation
from metadata.image import Topic
from metadata.topic_configs import TAKES_DEAD_LETTERS
from wire.errors import ErrorCode, RefusedError


async def enlist(context: Context, group_id: str, topics: Sequence[Topic]) -> Presets:
    """Let the share group read these topics, creating the group if necessary. Return the group's presets.

    Raises ApiError for a mistake that the client must correct. A RefusedError or an OutcomeUnknownError is passed on,
    so that the caller can retry if that may help.
    """
    node = context.node
    topic_ids = [topic.topic_id for topic in topics]
    if not node.groups.has_topic:
        await node.groups.make_topic()
    ask = node.shares.context.ask_coordinator
    with _group_errors():
        presets = await ask(group_id, EnlistWorkers(group_id, topic_ids, None))
        if presets is None:
            # The group has no presets yet. The presets name the topic of dead letters, so that topic is created first.
            await make_dead_letter_topic(context, group_id)
            presets = await ask(group_id, EnlistWorkers(group_id, topic_ids, safe_presets(group_id)))
    assert presets is not None
    return presets


async def check_group_type(context: Context, group_id: str, topics: Sequence[Topic]) -> None:
    """Raise as `enlist` does if a group of another type has this name, but change nothing."""
    ask = context.node.shares.context.ask_coordinator
    with _group_errors():
        # Only a call with topics is refused for another type, and it changes nothing in a group without presets.
        if context.node.groups.has_topic and await ask(group_id, EnlistWorkers(group_id, [], None)) is None:
            await ask(group_id, EnlistWorkers(group_id, [topic.topic_id for topic in topics], None))


@contextmanager
def _group_errors() -> Iterator[None]:
    try:
        yield
    except RefusedError as refused:
        if refused.code is ErrorCode.GROUP_ID_NOT_FOUND:
            raise ApiError(409, OTHER_PROTOCOL, refused.message) from None
        raise


async def add_topics(shares: ShareContext, group_id: str, topics: Sequence[Topic]) -> None:
    """Let a share group that is already set up read these topics too.

    A failure is ignored, because the worker's next request tries again.
    """
    with suppress(RefusedError, OutcomeUnknownError):
        await shares.ask_coordinator(group_id, EnlistWorkers(group_id, [topic.topic_id for topic in topics], None))


async def make_dead_letter_topic(context: Context, group_id: str) -> None:
    """Create `dlq.GROUP` if it is missing, unless the group's own setting names another topic or none."""
    if (creation := dead_letter_creation(context.node.image, group_id)) is None:
        return
    name = creation.name
    if context.node.image.topic(name) is None:
        client_rights().check_creation(name)
        try:
            with changing_partitions(1):
                await context.admin(creation)
        except RefusedError as refused:
            if refused.code is not ErrorCode.TOPIC_ALREADY_EXISTS:
                raise
    if (topic := context.node.image.topic(name)) is None:
        raise RefusedError(ErrorCode.LEADER_NOT_AVAILABLE, f"topic {name!r} is being created: retry")
    if topic.configs.get(TAKES_DEAD_LETTERS) != "true":
        message = (
            f"the dead letters of group {group_id!r} go to topic {name!r}, which exists but does not accept them: "
            f"`kraft topic config {name} -c {TAKES_DEAD_LETTERS}=true`"
        )
        raise ApiError(409, NO_DEAD_LETTERS, message)
