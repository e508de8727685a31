"""Makes sure that a backup with `--topics` does not take a topic or group that its user may not see for deleted (R9).

The cluster leaves out of its lists what the user has no right on. If a checkpoint silently lacked such a topic,
`--keep` would go on to delete the topic's last backup. So the cluster is asked about each name that has disappeared
since the previous checkpoint. It answers 404 only to a user who may know that, and 403 to any other user, whether or
not the name exists.
"""

import contextlib
from http import HTTPStatus

from archive.checkpoints import Checkpoint, TopicCopy, read_checkpoint
from archive.histories import is_of_same_formation
from archive.store import DamagedFileError, MissingFileError, Store
from cli.backups.checkpoint_texts import names_text
from cli.client.http_client import HttpClient, RequestFailure
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.plain_text import printable
from wire.identifiers import uuid_to_text


async def check_nothing_is_hidden(client: HttpClient, store: Store, numbers: list[int], state: Checkpoint) -> None:
    """Raise Failure if `state` lacks a topic or group of the previous checkpoint, and the user may not know why."""
    previous = None if state.pattern is None else await _previous_with_pattern(store, numbers, state)
    if previous is None:
        return
    names = {topic.name for topic in state.topics}
    hidden = [
        f"topic {topic.name}" for topic in previous.topics if topic.name not in names and not _is_deleted(client, topic)
    ]
    # A group is in a checkpoint only with its offsets in the checkpoint's topics, so it disappears together with them.
    missing_ids = [
        group_id
        for group_id, offsets in previous.groups.items()
        if group_id not in state.groups and any(offset.topic in names for offset in offsets)
    ]
    hidden_ids = [group_id for group_id in missing_ids if _is_group_hidden(client, group_id)]
    if hidden_ids and not _sees_all_groups(client):
        hidden += [f"group {printable(group_id)}" for group_id in hidden_ids]
    if hidden:
        raise Failure(
            f"checkpoint {previous.number} has {names_text(hidden)}, which this user may not see any more, so nothing "
            "was backed up or deleted\n"
            "kraft: Grant the permissions again: read and describe-configs on a topic, describe on a group. To leave "
            "out "
            "what is hidden, run this command once with --leave-out-hidden.",
            ExitCode.DENIED,
        )


async def _previous_with_pattern(store: Store, numbers: list[int], state: Checkpoint) -> Checkpoint | None:
    """Return this cluster's newest checkpoint with the pattern of `state`.

    Other checkpoints don't count. This backup never deletes them, and a user with more rights may have made them.
    """
    for number in reversed(numbers):
        with contextlib.suppress(DamagedFileError, MissingFileError):
            checkpoint = await read_checkpoint(store, number)
            if checkpoint.pattern == state.pattern and is_of_same_formation(state, checkpoint):
                return checkpoint
    return None


def _is_deleted(client: HttpClient, topic: TopicCopy) -> bool:
    try:
        return client.api.get_topic(topic.name)["topic_id"] != uuid_to_text(topic.topic_id)
    except RequestFailure as failure:
        if failure.exit_code not in (ExitCode.NOT_FOUND, ExitCode.DENIED):
            raise
        return failure.exit_code is ExitCode.NOT_FOUND


def _is_group_hidden(client: HttpClient, group_id: str) -> bool:
    try:
        client.api.get_consumer_group(group_id)
    except RequestFailure as failure:
        # Other refusals say that the group is gone, or that its name does not fit into a path.
        if failure.exit_code is ExitCode.UNAVAILABLE or failure.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
            raise
        return failure.exit_code is ExitCode.DENIED
    return False


def _sees_all_groups(client: HttpClient) -> bool:
    """Whether the user may describe the cluster. Lists then have all groups, even without a right on any group."""
    try:
        client.api.get_quorum()
    except RequestFailure as failure:
        if failure.exit_code is not ExitCode.DENIED:
            raise
        return False
    return True
