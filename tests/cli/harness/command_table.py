"""All commands and shims with their parameters, for tests that must also cover those that are added later."""

import pkgutil

import click

from cli.kafka_tools.shims import SHIMS
from cli.main import root


def _walk(words, command):
    yield " ".join(words), command
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from _walk((*words, name), command.get_command(context, name))


def all_commands():
    """Return each group, command and shim by the words that follow `kraft`."""
    commands = dict(_walk((), root))
    for name, location in SHIMS.items():
        commands.update(_walk(("shims", name), pkgutil.resolve_name(location)))
    return commands


def own_options(command):
    """Return the command's options without those that all commands share."""
    shared = getattr(command, "shared", ())
    return [option for option in command.params if isinstance(option, click.Option) and option not in shared]
