"""Show and change the settings of a topic or a group."""

from collections.abc import Sequence
from typing import Final, Literal

import click

from cli.client.cluster_partitions import without_links
from cli.client.http_client import HttpClient
from cli.client.queue_retention import CLEANUP_POLICY, DEAD_LETTER_TOPIC, RETENTION_QUEUE, warn_if_only_compacted
from cli.client.setting_losses import confirm_topic_changes, warn_if_letters_compacted
from cli.terminal.compression_notice import COMPRESSION_NOTICE, sets_codec
from cli.terminal.failure import Failure
from cli.terminal.invocation import current
from cli.terminal.plain_text import printable
from cli.terminal.rendering import Column, Columns, count, print_rows
from kraft_log.api_types import AlteredConfig, GroupConfigData, TopicConfigData
from metadata.topic_configs import TAKES_DEAD_LETTERS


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
        if kind == "topic":
            confirm_topic_changes(client, name, changes)
        alter_configs(client, kind, name, changes)
        if any(change["name"] in (RETENTION_QUEUE, CLEANUP_POLICY) for change in changes):
            warn_if_only_compacted(client, name)
        if not invocation.is_machine_readable:
            click.echo(f"Changed {count(len(changes), 'setting')} of {kind} {printable(name)}.")
            return
    print_rows(invocation, _COLUMNS, [without_links(entry) for entry in list_configs(client, kind, name)])


def alter_configs(
    client: HttpClient, kind: Literal["topic", "group"], name: str, changes: Sequence[AlteredConfig]
) -> None:
    """Change settings of a topic or a group in one request, so that either all changes apply or none."""
    alter = client.api.update_topic_config_batch if kind == "topic" else client.api.update_group_config_batch
    alter(name, {"data": changes})
    if any(sets_codec(change["name"], change.get("value")) for change in changes):
        current().notice(f"{COMPRESSION_NOTICE}.")
    names = {change["name"] for change in changes}
    if kind == "topic" and not names.isdisjoint((CLEANUP_POLICY, TAKES_DEAD_LETTERS)):
        warn_if_letters_compacted(client, name)
    if kind == "group" and DEAD_LETTER_TOPIC in names and (topic := _dead_letter_topic(client, name)):
        warn_if_letters_compacted(client, topic, is_named_by_group=True)


def _dead_letter_topic(client: HttpClient, group: str) -> str | None:
    """Return the group's dead-letter topic, which may be its preset, or None if this user may not ask for it."""
    try:
        return client.api.get_group_config(group, DEAD_LETTER_TOPIC)["value"]
    except Failure:
        return None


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
