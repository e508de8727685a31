"""The base class of every command and shim, whose parser refuses input that would otherwise be ignored.

These rules need no declaration:

- An option that takes one value is refused if it is given twice with different values. So are two flags that set the
  same variable, such as `--create` and `--delete`, and two values for one key of a `KEY=VALUE` option.
- An empty value is refused, because it usually comes from an unset variable, and must never mean "all" or "the
  default". An option or argument whose value is data, such as a record's key, has the type `any_text`.

A command with several actions declares what each action reads, with `takes` and `needs`.
"""

import copy
import re
from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final

import click

any_text: Final = click.types.StringParamType()
"""The type of an option or argument whose value may be empty."""

_OVERRIDING: Final = frozenset({"--set", "--override"})
"""The options in which a later value of a key replaces an earlier one, so that a start script can have defaults."""

_Typed = Mapping[click.Parameter, Sequence[object]]
"""The parameters on a command line, each with all its values as they were typed."""


class StrictCommand(click.Command):
    """A click command that refuses repeated options, empty values, and options that its action does not read."""

    def __init__(
        self,
        *arguments: Any,
        takes: Mapping[str, str] | None = None,
        needs: Mapping[str, str] | None = None,
        common: Collection[str] = (),
        **keywords: Any,
    ) -> None:
        """Create the command.

        `takes` maps an option that chooses an action to all other options that this action reads, so a new option is
        refused there until it is listed. The `common` options go with every action. `needs` maps an option to those of
        which it needs one. Both separate their names with spaces, and name an argument as the usage line does.
        """
        super().__init__(*arguments, **keywords)
        self.takes = takes or {}
        self.needs = needs or {}
        self.common = set(common)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse as click does, and raise UsageError for input that would be ignored."""
        rest = super().parse_args(ctx, list(args))
        if not ctx.resilient_parsing:
            typed = self._typed_values(ctx, args)
            _refuse_empty(ctx, typed)
            _refuse_repeated(ctx, typed)
            self._refuse_unread(ctx, typed)
        return rest

    def _typed_values(self, ctx: click.Context, args: Sequence[str]) -> _Typed:
        """Parse the line again with options that keep all their values. Click itself keeps only the last value."""
        originals = self.get_params(ctx)
        collectors = [copy.copy(parameter) for parameter in originals]
        for index, collector in enumerate(collectors):
            collector.name = str(index)
            collector.multiple = isinstance(collector, click.Option)
        parser = click.Command(None, params=collectors, add_help_option=False).make_parser(ctx)
        found, _, _ = parser.parse_args(list(args))
        typed = {}
        for name, value in found.items():
            values = [value] if isinstance(value, str) else value
            if isinstance(values, list | tuple) and values:  # a missing argument has a placeholder
                typed[originals[int(name)]] = values
        return typed

    def _refuse_unread(self, ctx: click.Context, typed: _Typed) -> None:
        given = [name_of(parameter) for parameter in typed]
        options = [name for name in given if name.startswith("-") and name not in self.common]
        for action in given:
            if action in self.takes:
                taken = {action, *self.takes[action].split()}
                if unread := [option for option in options if option not in taken]:
                    ctx.fail(f"{action} can't be combined with {unread[0]}.")
        for name in given:
            needed = self.needs.get(name, "").split()
            if needed and set(needed).isdisjoint(given):
                ctx.fail(f"{name} needs {' or '.join(needed)}.")


def name_of(parameter: click.Parameter) -> str:
    """Return the first long name of an option, or the word for an argument in the usage line, such as TOPIC."""
    if isinstance(parameter, click.Option):
        return next((name for name in parameter.opts if name.startswith("--")), parameter.opts[0])
    return str(re.findall(r"\w+", parameter.human_readable_name)[0])


def _refuse_empty(ctx: click.Context, typed: _Typed) -> None:
    for parameter, values in typed.items():
        if "" in values and parameter.type not in (any_text, click.UNPROCESSED):
            ctx.fail(
                f"{name_of(parameter)} is empty: give it a value{'' if parameter.required else ', or leave it out'}."
            )


def _refuse_repeated(ctx: click.Context, typed: _Typed) -> None:
    setters: dict[str | None, click.Parameter] = {}
    for option, values in typed.items():
        if not isinstance(option, click.Option):
            continue
        if (other := setters.setdefault(option.name, option)) is not option:
            ctx.fail(f"{name_of(other)} can't be combined with {name_of(option)}.")
        if option.multiple:
            _refuse_repeated_key(ctx, option, values)
        elif len(set(values)) > 1 and option.secondary_opts:
            ctx.fail(f"{name_of(option)} can't be combined with {option.secondary_opts[0]}.")
        elif len(set(values)) > 1:
            ctx.fail(f"{name_of(option)} is given twice: give it once{_how_to_join(option)}.")


def _refuse_repeated_key(ctx: click.Context, option: click.Option, values: Sequence[object]) -> None:
    if option.metavar != "KEY=VALUE" or name_of(option) in _OVERRIDING:
        return
    settings: dict[str, str] = {}
    for text in values:
        key, _, value = str(text).partition("=")
        if settings.setdefault(key.strip(), value) != value:
            ctx.fail(f"{name_of(option)} has two values for {key.strip()}: give it once.")


def _how_to_join(option: click.Option) -> str:
    metavar = option.metavar or ""
    if metavar == "REGEX":
        return ", such as 'a|b'"
    if "," in metavar or metavar in ("IDS", "SERVERS"):
        return ", with commas between the values"
    return ""
