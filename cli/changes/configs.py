"""Show and change the settings of a topic or a group."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final, Literal

import click

from cli.changes.questions import (
    confirm_changes,
)
from cli.client.cluster_partitions import without_links
from cli.client.http_client import HttpClient
from cli.terminal.compression_notice import COMPRESSION_NOTICE, sets_codec
from cli.terminal.failure import Failure
from cli.terminal.invocation import current
from cli.terminal.plain_text import printable
from cli.terminal.rendering import Column, Columns, count, print_rows
from kraft_log.api_types import AlteredConfig, GroupConfigData, TopicConfigData
from kraft_log.core.protocol.calls import Call
from kraft_log.core.requests.session import CALLS
from metadata.remote.topic_rules import CLEANUP_POLICY
from metadata.topic_configs import RETENTION_QUEUE


def _source_text(row: TopicConfigData | GroupConfigData) -> str:
    if row.get("future_preset"):
        return "preset, once the queue has a worker"
    return str(row["source"]).removesuffix("_CONFIG").lower().replace("_", " ")


_COLUMNS: Final[Columns[TopicConfigData | GroupConfigData]] = (
    Column("SETTING", lambda row: row["name"]),
    Column("VALUE", lambda row: row.get("future_preset") or row["value"]),
    Column("SOURCE", _source_text),
)


def change_or_show(
    kind: Literal["topic", "group"], name: str, *, settings: Sequence[str], deleted: Sequence[str]
) -> None:
    """Apply the `key=value` settings and delete the keys in `deleted`, atomically. Without changes, print all settings.

    With a JSON format, all settings are printed after a change too.
    """
    invocation = current()
    client = HttpClient.of(invocation)
    changes: list[AlteredConfig] = [
        {"name": key, "value": value, "operation": "SET"} for key, value in map(split_setting, settings)
    ]
    changes += [{"name": key, "operation": "DELETE"} for key in deleted]
    if changes:
        confirm_changes(client, f"Change {kind} {name}", [alteration(kind, name, changes)])
        alter_configs(client, kind, name, changes)
        if any(change["name"] in (RETENTION_QUEUE, CLEANUP_POLICY) for change in changes):
            warn_if_only_compacted(client, name)
        if not invocation.is_machine_readable:
            click.echo(f"Changed {count(len(changes), 'setting')} of {kind} {printable(name)}.")
            return
    print_rows(invocation, _COLUMNS, [without_links(entry) for entry in list_configs(client, kind, name)])


def alteration(kind: Literal["topic", "group"], name: str, changes: Sequence[AlteredConfig]) -> Call[None]:
    build = CALLS.update_topic_config_batch if kind == "topic" else CALLS.update_group_config_batch
    return build(name, {"data": changes})


def alter_configs(
    client: HttpClient, kind: Literal["topic", "group"], name: str, changes: Sequence[AlteredConfig]
) -> None:
    """Change settings of a topic or a group in one request, so that either all changes apply or none."""
    client.ask(alteration(kind, name, changes))
    if any(sets_codec(change["name"], change.get("value")) for change in changes):
        current().notice(f"{COMPRESSION_NOTICE}.")


def warn_if_only_compacted(client: HttpClient, topic: str) -> None:
    """Warn if the topic names a queue, but its `cleanup.policy` lets no finished job be deleted.

    Call it after a change, because the policy can also come from the cluster's defaults.
    """
    with suppress(Failure):  # the change has succeeded, even if this user may not read the settings
        settings = {row["name"]: row["value"] or "" for row in client.api.list_topic_configs(topic)["data"]}
        if settings.get(RETENTION_QUEUE) and "delete" not in settings[CLEANUP_POLICY]:
            current().notice(
                f"Warning: {RETENTION_QUEUE} deletes no finished jobs of topic {printable(topic)} while its "
                f"{CLEANUP_POLICY} lacks delete. Remove {RETENTION_QUEUE}, or set {CLEANUP_POLICY}=compact,delete, "
                "after which retention.ms and retention.bytes also delete old records."
            )


def opening_changes(*, is_protected: bool) -> list[AlteredConfig]:
    """Return the changes that make a restored or mirrored topic writable, and give it its original's protection."""
    protection: list[AlteredConfig] = [{"name": "deletion.protection", "value": "true"}] if is_protected else []
    return [{"name": "mirror.source", "operation": "DELETE"}, *protection]


def list_configs(
    client: HttpClient, kind: Literal["topic", "group"], name: str
) -> Sequence[TopicConfigData | GroupConfigData]:
    """All settings of a topic or a group."""
    return (
        client.api.list_topic_configs(name)["data"] if kind == "topic" else client.api.list_group_configs(name)["data"]
    )


def split_setting(text: str) -> tuple[str, str]:
    """Split `key=value` into the key and the value. Raise UsageError for any other text."""
    key, equals, value = text.partition("=")
    if not equals or not key:
        raise click.UsageError(f"-c {text}: expected key=value.")
    return key.strip(), value.strip()
