"""The option `--watch [DURATION]`, which prints a report repeatedly. On a terminal, each report replaces the last."""

import contextlib
import io
import sys
import time
from collections.abc import Callable
from typing import Final

import click

from cli.terminal.durations import Duration, is_duration
from cli.terminal.failure import ExitCode, Failure, IncompleteResult
from cli.terminal.invocation import KraftCommand
from cli.terminal.screen import Screen, can_redraw

USUAL_S: Final = 2.0
SHORTEST_S: Final = 0.5
OPTION: Final = "--watch"
interval: Final = Duration(seconds_min=SHORTEST_S)
"""The type of an option that takes the time between two reports."""

watch_option: Final = click.option(
    OPTION,
    "watch_s",
    type=interval,
    metavar="[DURATION]",
    help=f"Refresh the output until you press q, every {USUAL_S:g} s unless you give DURATION.",
)


class WatchableCommand(KraftCommand):
    """A command that has `watch_option`, and that accepts `--watch` without a value even in front of an argument."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Insert the default interval if no duration follows `--watch`.

        So `--watch billing` is parsed as `--watch=2 billing`.
        """
        end = args.index("--") if "--" in args else len(args)
        for index in range(end):
            following = args[index + 1 : min(index + 2, end)]
            if args[index] == OPTION and not (following and is_duration(following[0])):
                args = [*args[:index], f"{OPTION}={USUAL_S:g}", *args[index + 1 :]]
        return super().parse_args(ctx, args)


def watch(interval_s: float | None, report: Callable[[], None]) -> None:
    """Call `report`, which prints to stdout, once or every `interval_s` seconds until the operator ends the command.

    A repeated `report` must not prompt the operator, because its output is shown only after it has returned. If a later
    report fails because the cluster is unavailable, watching goes on, since the next report may succeed.
    """
    if interval_s is None:
        report()
    elif can_redraw():
        _redraw(interval_s, report)
    else:
        _try(report, is_first=True)
        while True:
            sys.stdout.flush()
            time.sleep(interval_s)
            _try(report, is_first=False)


def _redraw(interval_s: float, report: Callable[[], None]) -> None:
    frame = _captured(report, is_first=True)
    with Screen() as screen:
        next_s = time.monotonic() + interval_s
        while True:
            screen.show(_fitted(frame, screen.rows, f"Every {interval_s:g} s; q quits."))
            if "q" in screen.read_keys(max(0.0, next_s - time.monotonic())):
                return
            if time.monotonic() >= next_s:
                frame = _captured(report, is_first=False)
                next_s = time.monotonic() + interval_s


def _captured(report: Callable[[], None], *, is_first: bool) -> list[str]:
    """Run the report, and return the lines that it has printed to stdout and stderr."""
    frame = _Frame()
    with contextlib.redirect_stdout(frame), contextlib.redirect_stderr(frame):
        _try(report, is_first=is_first)
    return frame.getvalue().split("\n")[:-1]


def _try(report: Callable[[], None], *, is_first: bool) -> None:
    """Call `report`, and swallow the failures that must not end a watch. They all have the exit code UNAVAILABLE.

    Such a failure without a message only says that the report shows a problem. One with a message is a failed request:
    it is raised for the first report, and only printed for later reports. An incomplete result is always only printed.
    """
    try:
        report()
    except Failure as failure:
        has_failed = bool(failure.message) and not isinstance(failure, IncompleteResult)
        if failure.exit_code is not ExitCode.UNAVAILABLE or (is_first and has_failed):
            raise
        if failure.message:
            click.echo(f"kraft: {failure.message}", err=True)


def _fitted(lines: list[str], rows: int, last: str) -> list[str]:
    lines_max = rows - 2
    if len(lines) > lines_max:
        last = f"{len(lines) - lines_max} more lines need a taller window. {last}"
        lines = lines[:lines_max]
    return [*lines, "", last]


class _Frame(io.StringIO):
    """A buffer for a report that claims to be a terminal, so that the report uses colours and the terminal's width."""

    def isatty(self) -> bool:
        return True
