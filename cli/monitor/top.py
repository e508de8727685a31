"""`kraft top`: traffic, lag and health of a running cluster, refreshed in place."""

import itertools
import time
from typing import Final

import click

from cli.monitor.cluster_view import ClusterView
from cli.monitor.top_text import ORDERS, Space, lines
from cli.terminal.invocation import Invocation, command, current, internal_option
from cli.terminal.rendering import json_text, print_json
from cli.terminal.screen import Screen, can_redraw
from cli.terminal.watching import USUAL_S, interval

REDRAW_S: Final = 1.0
"""The longest time between two redraws of the screen, so that a reading which arrives late is shown soon."""


@command(only_prints=True)
@click.option(
    "--interval",
    "interval_s",
    type=interval,
    default=str(USUAL_S),
    metavar="DURATION",
    help=f"The time between two updates.  [default: {USUAL_S:g}]",
)
@click.option(
    *("-n", "--count", "reports_count"),
    type=click.IntRange(min=0),
    metavar="N",
    help="Print N reports one after another instead of redrawing the screen. With 0, continue until Ctrl-C.",
)
@internal_option
def top(*, interval_s: float, reports_count: int | None, internal: bool) -> None:
    """Watch the cluster: its problems, its nodes, consumer lag, queues and the busiest topics.

    Keys: q quits, s sorts the topics by another column. Without a terminal it prints one report and exits.

    \b
      kraft top
      kraft top --format ndjson -n 0 --interval 10 >> traffic.ndjson

    The command reads the metrics of every node, so this machine must be able to reach all nodes. The change of a
    group's lag is measured over the last 30 seconds.
    """  # noqa: D301 - click's mark for "keep these lines"
    invocation = current()
    if invocation.format == "json" and reports_count not in (None, 1):
        raise click.UsageError("--format json prints one document: use --format ndjson with -n.")
    view = ClusterView(invocation, interval_s, internal=internal)
    try:
        if reports_count is None and not invocation.is_machine_readable and can_redraw():
            _show(view, interval_s)
        else:
            _print(view, invocation, interval_s, 1 if reports_count is None else reports_count)
    finally:
        view.close()


def _show(view: ClusterView, interval_s: float) -> None:
    view.wait(1, REDRAW_S)
    orders = itertools.cycle(ORDERS)
    order = next(orders)
    with Screen() as screen:
        while True:
            space = Space(screen.columns, screen.rows - 2)
            shown = lines(view.report(), space=space, order=order)
            keys = f"q quits, s sorts (topics by {order}). Every {interval_s:g} s."
            screen.show([*shown, *[""] * (screen.rows - len(shown) - 1), keys])
            typed = screen.read_keys(min(interval_s, REDRAW_S))
            if "q" in typed:
                return
            if "s" in typed:
                order = next(orders)


def _print(view: ClusterView, invocation: Invocation, interval_s: float, reports_count: int) -> None:
    view.wait(2)  # rates need two readings
    for number in itertools.count():
        report = view.report()
        if invocation.format == "json":
            print_json(report)
        elif invocation.format == "ndjson":
            click.echo(json_text(report))
        else:
            click.echo("\n".join([*([""] if number else []), *lines(report)]))
        if number + 1 == reports_count:
            return
        time.sleep(interval_s)
