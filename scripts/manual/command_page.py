"""Generates the page with every command and option from the declarations that `--help` prints too."""

import inspect
import re
import textwrap
from collections.abc import Iterator
from typing import Final, TypeAlias

import click

from cli.main import COMMANDS, root
from scripts.manual.markup import fenced, page, prose, table

Options: TypeAlias = list[tuple[str, str]]
"""The rows of a table: the names of each option, and its meaning."""
INTRODUCTION: Final = """This page has the `--help` of every command, with a usage line if the command takes arguments.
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
    listed: dict[str, Options] = {}
    for subcontext in _commands_below(context):
        options = [row for row in _options(subcontext) if row not in shared]
        sibling, repeated = _repeated_options(subcontext.command_path, options, listed)
        listed[subcontext.command_path] = own = [row for row in options if row not in repeated]
        blocks += [
            f"{'#' * len(subcontext.command_path.split())} `{subcontext.command_path}`",
            _usage(subcontext),
            *_paragraphs(subcontext.command.help),
            table(("option", "meaning"), own),
            _link_to_options(sibling, repeated) if repeated else "",
            *_paragraphs(subcontext.command.epilog),
        ]
    return page("Commands and options", "the commands in cli/", blocks)


def _usage(context: click.Context) -> str:
    """Return the usage line, or nothing if it would only repeat the command's heading."""
    arguments = " ".join(context.command.collect_usage_pieces(context))
    if arguments in ("[OPTIONS]", "[OPTIONS] COMMAND [ARGS]..."):
        return ""
    arguments = re.sub(r"\[(\[[^]]*])]", r"\1", arguments)  # older releases of click double the brackets of a choice
    return fenced("text", f"Usage: {context.command_path} {arguments}")


def _repeated_options(path: str, options: Options, listed: dict[str, Options]) -> tuple[str, Options]:
    """Return an earlier command of the same group whose table has three or more of these options, and those."""
    for sibling, rows in listed.items():
        if sibling.split()[1] == path.split()[1] and len(repeated := [row for row in options if row in rows]) > 2:
            return sibling, repeated
    return "", []


def _link_to_options(path: str, options: Options) -> str:
    *others, last = (re.sub(r".*?(--[\w-]+).*", r"`\1`", names) for names, _ in options)
    return f"The options {', '.join(others)} and {last} work as for [`{path}`](#{path.replace(' ', '-')})."


def _commands_below(parent: click.Context) -> Iterator[click.Context]:
    if isinstance(group := parent.command, click.Group):
        for name in group.list_commands(parent):
            if (command := group.get_command(parent, name)) and not command.hidden:
                context = click.Context(command, info_name=f"{parent.command_path} {name}", **command.context_settings)
                yield context
                yield from _commands_below(context)


def _options(context: click.Context) -> Options:
    records = [
        parameter.get_help_record(context)
        for parameter in context.command.params
        if isinstance(parameter, click.Option)
    ]
    return [(f"`{names}`", prose(meaning)) for names, meaning in filter(None, records)]


def _paragraphs(help_text: str | None) -> Iterator[str]:
    for paragraph in inspect.cleandoc(help_text or "").split("\n\n"):
        if "\b" in paragraph:  # click's mark for a paragraph whose lines stay as they are
            yield fenced("text", textwrap.dedent(paragraph.partition("\b\n")[2]))
        else:
            yield prose(textwrap.dedent(paragraph))
