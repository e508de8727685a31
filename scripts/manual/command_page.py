"""Generates the page with every command and option from the declarations that `--help` prints too."""

import inspect
import re
import textwrap
from collections.abc import Iterator
from typing import Final

import click

from cli.main import COMMANDS, root
from scripts.manual.markup import fenced, page, prose, table

INTRODUCTION: Final = """This page has the `--help` of every command.
All commands share the [rules for authentication, output, exit codes, times and sizes](commands.md)."""


def text() -> str:
    context = click.Context(root, info_name="kraft")
    overview = [(f"[`kraft {name}`](#kraft-{name})", prose(summary)) for name, (_, summary) in COMMANDS.items()]
    shared = _options(context)
    blocks = [
        INTRODUCTION,
        table(("command", "what it does"), overview),
        "## Options of every command",
        "You can put these options before or after the name of the command. Only `--version` stands alone.",
        table(("option", "meaning"), shared),
    ]
    for one in _commands_below(context):
        usage = " ".join([one.command_path, *one.command.collect_usage_pieces(one)])
        usage = re.sub(r"\[(\[[^]]*])]", r"\1", usage)  # older releases of click double the brackets of a choice
        blocks += [
            f"{'#' * len(one.command_path.split())} `{one.command_path}`",
            fenced("text", f"Usage: {usage}"),
            *_paragraphs(one.command.help),
            table(("option", "meaning"), [row for row in _options(one) if row not in shared]),
            *_paragraphs(one.command.epilog),
        ]
    return page("Commands and options", "the commands in cli/", blocks)


def _commands_below(parent: click.Context) -> Iterator[click.Context]:
    if isinstance(group := parent.command, click.Group):
        for name in group.list_commands(parent):
            if (command := group.get_command(parent, name)) and not command.hidden:
                context = click.Context(command, info_name=f"{parent.command_path} {name}", **command.context_settings)
                yield context
                yield from _commands_below(context)


def _options(context: click.Context) -> list[tuple[str, str]]:
    records = [one.get_help_record(context) for one in context.command.params if isinstance(one, click.Option)]
    return [(f"`{names}`", prose(meaning)) for names, meaning in filter(None, records)]


def _paragraphs(help_text: str | None) -> Iterator[str]:
    for paragraph in inspect.cleandoc(help_text or "").split("\n\n"):
        if "\b" in paragraph:  # click's mark for a paragraph whose lines stay as they are
            yield fenced("text", textwrap.dedent(paragraph.partition("\b\n")[2]))
        else:
            yield prose(textwrap.dedent(paragraph))
