"""The options that all commands share: cluster, output format, timeout, notices and confirmations.

A shared option can stand before or after the command's name. It can't have a different value in each place.
"""

import os
import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final

import click

from cli.terminal.durations import Duration
from cli.terminal.failure import Failure
from cli.terminal.help_text import Context
from cli.terminal.output import finish_despite_failure
from cli.terminal.strict_parsing import StrictCommand, name_of

FORMATS: Final = ("text", "wide", "json", "ndjson")
CONTEXT_SETTINGS: Final[dict[str, Any]] = {"help_option_names": ["-h", "--help"], "max_content_width": 110}
DEFAULT_DATA_DIRECTORY: Final = "kraft-data"
seconds: Final = Duration()
"""The type of an option that takes any duration above 0."""


@dataclass(slots=True)
class Invocation:
    """The shared options of one run of the command line."""

    bootstrap_servers: str | None = None
    format: str = "text"
    timeout_s: float | None = None
    quiet: bool = False
    assume_yes: bool = False
    only_warns: bool = False
    """Whether a shim runs the command. As with Kafka's tools, a change is then made without a question."""
    user: str | None = None
    password_file: str | None = None
    command_config: str | None = None
    data_directory: str | None = None
    """The value of `--data-dir` if the operator typed that option. None if it comes from the environment or default."""
    token_file: str | None = None
    typed: set[str] = field(default_factory=set)
    """The names of the shared options that the operator typed, as opposed to those set by environment variables."""

    @property
    def is_machine_readable(self) -> bool:
        """Whether stdout must have nothing but JSON."""
        return self.format in ("json", "ndjson")

    def notice(self, text: str) -> None:
        """Print a message to stderr, unless `quiet`."""
        if not self.quiet:
            click.echo(text, err=True)

    @property
    def may_ask(self) -> bool:
        """Whether to ask for confirmations: stdin and stderr are terminals, and -y was not given."""
        return not (self.assume_yes or self.only_warns) and self.may_prompt

    @property
    def may_prompt(self) -> bool:
        """Whether an operator can answer: stdin and stderr are terminals."""
        return sys.stdin is not None and sys.stdin.isatty() and sys.stderr.isatty()

    def confirm(self, question: str) -> None:
        """Ask the operator to confirm, unless -y was given.

        Raise Failure if the answer is no or there is no terminal.
        """
        if self.assume_yes:
            return
        if not self.may_ask:
            raise Failure(f"{question} There is no terminal to ask: confirm with -y")
        if not click.confirm(question, err=True):
            raise Failure("nothing was done")


def current() -> Invocation:
    """Return the shared options of the command that is running."""
    found = click.get_current_context().find_root().obj
    assert isinstance(found, Invocation), "the root group makes it"
    return found


def _store(context: click.Context, parameter: click.Parameter, value: Any) -> None:
    """Save an option's value in the root context's `Invocation`. This is the click callback of every shared option."""
    root = context.find_root()
    if root.obj is None:
        root.obj = Invocation()
    name = str(parameter.name)
    source = context.get_parameter_source(str(parameter.name))
    if source is click.core.ParameterSource.COMMANDLINE:
        if name in root.obj.typed and getattr(root.obj, name) != value:
            context.fail(f"{name_of(parameter)} is given twice: give it once.")
        root.obj.typed.add(name)
    elif source is click.core.ParameterSource.DEFAULT or name in root.obj.typed:
        return  # the environment must not replace an option that was typed before the command
    setattr(root.obj, name, value)


def shared_options(formats: tuple[str, ...] = FORMATS) -> list[click.Option]:
    """Create the shared options; each command needs its own objects."""
    return [
        click.Option(
            ["-b", "--bootstrap-server", "bootstrap_servers"],
            metavar="SERVERS",
            envvar="KRAFT_BOOTSTRAP_SERVER",
            help="The cluster's HTTP addresses as host[:port],..., tried in this order.  "
            "[default: the cluster in ./kraft-data, or else 127.0.0.1:8082]",
            expose_value=False,
            callback=_store,
        ),
        *_login_options(),
        click.Option(
            ["--format"],
            type=click.Choice(formats),
            default="text",
            help="The output format.  [default: text]",
            expose_value=False,
            callback=_store,
        ),
        click.Option(
            ["--timeout", "timeout_s"],
            type=seconds,
            metavar="DURATION",
            help="Give up after this long, in seconds or such as 5m. It also ends an upload that is still moving.",
            expose_value=False,
            callback=_store,
        ),
        click.Option(
            ["-q", "--quiet"],
            is_flag=True,
            help="Print no notices on stderr, and only the names in lists.",
            expose_value=False,
            callback=_store,
        ),
        click.Option(
            ["-y", "--yes", "assume_yes"],
            is_flag=True,
            help="Answer yes to every question.",
            expose_value=False,
            callback=_store,
        ),
    ]


def _login_options() -> list[click.Option]:
    return [
        click.Option(
            ["--user"],
            metavar="NAME",
            envvar="KRAFT_USER",
            help="Log in as this user.  [default: admin on the machine of a secure cluster]",
            expose_value=False,
            callback=_store,
        ),
        click.Option(
            ["--password-file"],
            metavar="FILE",
            envvar="KRAFT_PASSWORD_FILE",
            help="Read the user's password from FILE.  [default: use KRAFT_PASSWORD, or ask]",
            expose_value=False,
            callback=_store,
        ),
        click.Option(
            ["--token-file"],
            metavar="FILE",
            envvar="KRAFT_TOKEN_FILE",
            help="Log in with the token in FILE, which is read again when it changes.",
            expose_value=False,
            callback=_store,
        ),
        click.Option(
            ["--command-config"],
            metavar="FILE",
            envvar="KRAFT_COMMAND_CONFIG",
            help="Read servers, credentials and TLS settings from a Java, librdkafka or Python client's file.",
            expose_value=False,
            callback=_store,
        ),
    ]


class KraftCommand(StrictCommand):
    """A click command that takes the shared options besides its own. Its help lists the shared options last."""

    context_class = Context

    def __init__(
        self,
        *arguments: Any,
        only_prints: bool = False,
        formats: tuple[str, ...] = FORMATS,
        argument_advice: str | None = None,
        lacks: str = "",
        **keywords: Any,
    ) -> None:
        """Create the command and add the shared options to it.

        With `only_prints`, the command ends as soon as stdout is closed. Any other command finishes its work first.
        `formats` are the values that `--format` accepts. `argument_advice` is added to the error about an
        unexpected argument. A command that works on a folder `lacks` the shared options that would choose another
        cluster, and refuses them unless `--data-dir` names the folder.

        If the command has its own option with the name of a shared option, the shared option is not added. The operator
        can still give the shared option before the command's name.
        """
        keywords["context_settings"] = CONTEXT_SETTINGS | keywords.get("context_settings", {})
        super().__init__(*arguments, **keywords)
        self.only_prints = only_prints
        self._argument_advice = argument_advice
        self.allow_extra_args |= argument_advice is not None  # `parse_args` refuses them instead of click
        own = {name for parameter in self.params for name in parameter.opts}
        self.shared = [option for option in shared_options(formats) if not own & set(option.opts)]
        self.params.extend(self.shared)
        self.common.update(map(name_of, self.shared))
        self._lacked = [option for option in self.shared if name_of(option) in lacks.split()]

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Also refuse an unexpected argument with the command's advice, and the shared options that it lacks."""
        extra = super().parse_args(ctx, args)
        if extra and self._argument_advice is not None and not ctx.resilient_parsing:
            ctx.fail(f"Got unexpected extra argument ({extra[0]}). {self._argument_advice}")
        for option in self._lacked:
            typed = ctx.find_root().obj.typed
            if option.name in typed and "data_directory" not in typed and not ctx.resilient_parsing:
                ctx.fail(f"{ctx.command_path} works on a folder of this machine, so it takes no {name_of(option)}.")
        return extra

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command. A closed stdout stops the command only if `only_prints` is set."""
        if self.only_prints:
            return super().invoke(ctx)
        with finish_despite_failure():
            return super().invoke(ctx)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the command's own options, then the shared ones."""
        for title, belongs in (("Options", False), ("Options of every command", True)):
            rows = [
                record
                for parameter in self.get_params(ctx)
                if isinstance(parameter, click.Option)  # an argument stands in the usage line
                and (parameter in self.shared) is belongs
                and (record := parameter.get_help_record(ctx)) is not None
            ]
            if rows:
                with formatter.section(title):
                    formatter.write_dl(rows)


def command(name: str | None = None, **keywords: Any) -> Callable[[Callable[..., Any]], KraftCommand]:
    """Return a decorator that turns a function into a `KraftCommand`, or into the subclass that `cls` names."""
    return click.command(name, **{"cls": KraftCommand, **keywords})


def wants_colour(stream: Any) -> bool:
    """Whether the stream is a terminal and NO_COLOR (no-color.org) is not set."""
    return bool(stream.isatty()) and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"


def _store_folder(context: click.Context, parameter: click.Parameter, value: str) -> str:
    """Save `--data-dir` in the `Invocation` only if it was typed, because then it also chooses the cluster."""
    if context.get_parameter_source(str(parameter.name)) is click.core.ParameterSource.COMMANDLINE:
        _store(context, parameter, value)
    return value


internal_option = click.option("--internal", is_flag=True, help="Include internal topics.")
data_directory_option = click.option(
    "--data-dir",
    "data_directory",
    default=DEFAULT_DATA_DIRECTORY,
    envvar="KRAFT_DATA_DIR",
    type=click.Path(file_okay=False),
    metavar="FOLDER",
    callback=_store_folder,
    help="The local cluster's folder.  [default: ./kraft-data]",
)
