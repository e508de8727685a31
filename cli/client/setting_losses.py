"""Finds out what a change of settings deletes, for the question before that change or a warning after it."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from http import HTTPStatus
from typing import Final

from cli.client.http_client import HttpClient, RequestFailure
from cli.client.questions import ask_or_warn
from cli.client.queue_retention import CLEANUP_POLICY, RETENTION_QUEUE, queue_setting_losses
from cli.terminal.failure import Failure
from cli.terminal.invocation import current
from kraft_log.api_types import AlteredConfig
from kraft_log.core.protocol.error_codes import TOPIC_NOT_FOUND
from metadata.retention_changes import compacted_letters_text
from metadata.topic_configs import RETENTION_WAITS, TAKES_DEAD_LETTERS

RETENTION_KEYS: Final = ("cleanup.policy", "retention.ms", "retention.bytes", RETENTION_WAITS)


def confirm_topic_changes(client: HttpClient, topic: str, changes: Sequence[AlteredConfig]) -> None:
    """Ask or warn if these changes would delete stored records. Raise Failure if the operator declines."""
    if _retention_values(changes) or _queue_in(changes):
        ask_or_warn(client, f"Change topic {topic}", lambda: topic_setting_losses(client, topic, changes))


def topic_setting_losses(client: HttpClient, topic: str, changes: Sequence[AlteredConfig]) -> Iterator[str]:
    """Yield sentences about the records and jobs that these changes would delete."""
    if wanted := _retention_values(changes):
        yield from _retention_losses(client, topic, wanted)
    if queue := _queue_in(changes):
        yield from queue_setting_losses(client, topic, queue)


def _retention_values(changes: Sequence[AlteredConfig]) -> dict[str, str]:
    return {
        change["name"]: str(change.get("value", "default")) for change in changes if change["name"] in RETENTION_KEYS
    }


def _queue_in(changes: Sequence[AlteredConfig]) -> str:
    return next((str(change.get("value") or "").strip() for change in changes if change["name"] == RETENTION_QUEUE), "")


def warn_if_letters_compacted(client: HttpClient, topic: str, *, is_named_by_group: bool = False) -> None:
    """Warn if the topic is a dead-letter queue, and is compacted.

    Call it after a change, because the policy can also come from the cluster's defaults.
    """
    with suppress(Failure):  # the change has succeeded, even if the topic is missing or this user may not describe it
        settings = {row["name"]: row["value"] or "" for row in client.api.list_topic_configs(topic)["data"]}
        takes_letters = is_named_by_group or settings.get(TAKES_DEAD_LETTERS) == "true"
        if takes_letters and "compact" in settings.get(CLEANUP_POLICY, ""):
            current().notice(f"Warning: {compacted_letters_text(topic)}.")


def _retention_losses(client: HttpClient, topic: str, wanted: dict[str, str]) -> Iterator[str]:
    policy, age_ms, size_bytes, waits = map(wanted.get, RETENTION_KEYS)
    try:
        preview = client.api.preview_topic_retention(
            topic, cleanup_policy=policy, retention_ms=age_ms, retention_bytes=size_bytes, retention_waits=waits
        )
    except RequestFailure as failure:
        if failure.status == HTTPStatus.BAD_REQUEST or failure.error_code == TOPIC_NOT_FOUND:
            return  # the cluster refuses the change too, and says why
        raise
    if preview["warning"]:
        yield preview["warning"]
