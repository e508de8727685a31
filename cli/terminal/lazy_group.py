"""Command groups that import a command's module only when it runs, so that `kraft --help` is fast."""

import importlib
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

import click

from cli.terminal.invocation import CONTEXT_SETTINGS, shared_options

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem


class LazyGroup(click.Group):
    """A click group that imports a subcommand's module only when that subcommand is used.

    `lazy` maps each subcommand's name to a pair: its location as `module:attribute`, and its line in the group's help.
    """

    def __init__(
        self, *arguments: Any, lazy: Mapping[str, tuple[str, str]], has_shared_options: bool = True, **keywords: Any
    ) -> None:
        keywords["context_settings"] = CONTEXT_SETTINGS | keywords.get("context_settings", {})
        super().__init__(*arguments, **keywords)
        self.lazy = lazy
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
        """Resolve as click does, but suggest a similar command for an unknown one."""
        if args and args[0] not in self.lazy and not args[0].startswith("-") and not ctx.resilient_parsing:
            import difflib  # noqa: PLC0415 - only a typo needs it

            close = difflib.get_close_matches(args[0], self.lazy, n=1, cutoff=0.5)
            meant = f" Did you mean {close[0]}?" if close else f" There are {', '.join(self.lazy)}."
            ctx.fail(f"No such command: {args[0]}.{meant}")
        return super().resolve_command(ctx, args)

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list["CompletionItem"]:
        """Complete a command's name without importing any command. Leave the completion of options to click."""
        from click.shell_completion import CompletionItem  # noqa: PLC0415 - only TAB needs it

        if incomplete and not incomplete[0].isalnum():
            return super().shell_complete(ctx, incomplete)
        return [CompletionItem(name, help=text) for name, (_, text) in self.lazy.items() if name.startswith(incomplete)]

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:  # noqa: ARG002 - click's
        """List the commands without importing them."""
        with formatter.section("Commands"):
            formatter.write_dl([(name, text) for name, (_, text) in self.lazy.items()])
