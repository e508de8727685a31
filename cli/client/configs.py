"""Show and change the settings of a topic or a group."""

from collections.abc import Sequence
from typing import Final

import click

from cli.client.cluster_partitions import without_links
from cli.client.http_client import HttpClient
from cli.terminal.invocation import current
from cli.terminal.plain_text import printable
from cli.terminal.rendering import Column, count, print_rows

_COLUMNS: Final = (
    Column("SETTING", "name"),
    Column("VALUE", "value"),
    Column("SOURCE", lambda row: str(row["source"]).removesuffix("_CONFIG").lower().replace("_", " ")),
)


def change_or_show(path: str, owner: str, *, settings: Sequence[str], deleted: Sequence[str]) -> None:
    """Set `key=value` texts and delete keys, all or none; without either print all settings at `path`."""
    invocation = current()
    client = HttpClient.of(invocation)
    changes = [{**split_setting(text), "operation": "SET"} for text in settings]
    changes += [{"name": key, "operation": "DELETE"} for key in deleted]
    if changes:
        client.send("POST", f"{path}:alter", {"data": changes}, repeatable=True)
        if not invocation.is_machine_readable:
            click.echo(f"Changed {count(len(changes), 'setting')} of {printable(owner)}.")
            return
    print_rows(invocation, _COLUMNS, [without_links(entry) for entry in client.get_list(path)])


def split_setting(text: str) -> dict[str, str]:
    """The name and the value of `key=value`, as requests have them."""
    key, equals, value = text.partition("=")
    if not equals or not key:
        raise click.UsageError(f"-c {text}: expected key=value.")
    return {"name": key.strip(), "value": value.strip()}
