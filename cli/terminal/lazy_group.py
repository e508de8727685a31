"""Command groups that import a command's module only when it runs, so that `kraft --help` is fast."""

import importlib
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NoReturn

import click

from cli.terminal.help_text import Context
from cli.terminal.invocation import CONTEXT_SETTINGS, shared_options
from cli.terminal.strict_parsing import StrictCommand

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem


class LazyGroup(StrictCommand, click.Group):
    """A click group that imports a subcommand's module only when that subcommand is used.

    `lazy` maps each subcommand's name to a pair: its location as `module:attribute`, and its line in the group's help.
    `sections` maps each heading of the help to the names below it.
    """

    context_class = Context

    def __init__(
        self,
        *arguments: Any,
        lazy: Mapping[str, tuple[str, str]],
        sections: Mapping[str, Iterable[str]] | None = None,
        has_shared_options: bool = True,
        **keywords: Any,
    ) -> None:
        keywords["context_settings"] = CONTEXT_SETTINGS | keywords.get("context_settings", {})
        super().__init__(*arguments, **keywords)
        self.lazy = lazy
        self._sections = sections or {"Commands": lazy}
        if has_shared_options:
            self.params.extend(shared_options())

    def list_commands(self, ctx: click.Context) -> list[str]:  # noqa: ARG002 - click's signature
        """Return the names of the commands in the order of `lazy`. By default, click would sort them."""
        return list(self.lazy)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:  # noqa: ARG002 - click's signature
        """Import the command's module and return the command, or return None if the name is unknown."""
        if cmd_name not in self.lazy:
            return None
        module, _, attribute = self.lazy[cmd_name][0].partition(":")
        found = getattr(importlib.import_module(module), attribute)  # noqa: TID251 - see scripts/named_imports.py
        assert isinstance(found, click.Command), f"{module}:{attribute} is a click command"
        return found

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Resolve as click does, but take `help` for `--help`, and suggest a command for an unknown one."""
        if args and args[0] not in self.lazy and not args[0].startswith("-") and not ctx.resilient_parsing:
            if args[0] == "help":
                _show_help(ctx, args[1:])
            from cli.terminal.suggestions import command_hint  # noqa: PLC0415 - only a mistake needs it

            ctx.fail(f"No such command: {args[0]}. {command_hint(ctx, args)}")
        return super().resolve_command(ctx, args)

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list["CompletionItem"]:
        """Complete a command's name without importing any command. Leave the completion of options to click."""
        from click.shell_completion import CompletionItem  # noqa: PLC0415 - only TAB needs it

        if incomplete and not incomplete[0].isalnum():
            return super().shell_complete(ctx, incomplete)
        return [CompletionItem(name, help=text) for name, (_, text) in self.lazy.items() if name.startswith(incomplete)]

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands under their headings without importing them, and then the options."""
        width = max(map(len, self.lazy))
        for heading, names in self._sections.items():
            with formatter.section(heading):
                formatter.write_dl([(name.ljust(width), self.lazy[name][1]) for name in names])
        click.Command.format_options(self, ctx, formatter)


def _show_help(context: click.Context, words: Sequence[str]) -> NoReturn:
    """Print the help of the command that `words` name, and exit. Words after the command's name are ignored."""
    for word in words:
        if word.startswith("-") or not isinstance(context.command, LazyGroup):
            break
        _, command, _ = context.command.resolve_command(context, [word])
        assert command is not None, "an unknown name has failed"
        context = command.context_class(command, context, word, **command.context_settings)
    click.echo(context.get_help())
    context.exit()
