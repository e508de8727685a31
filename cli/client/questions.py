"""The question before a command destroys something: it says how much is lost, and on which cluster."""

import sys
import threading
from collections.abc import Callable, Iterable
from typing import Final, TypeVar

import click

from cli.client.http_client import HttpClient
from cli.terminal.failure import Failure
from cli.terminal.invocation import current
from cli.terminal.plain_text import printable

COUNTING_S_MAX: Final = 2.0

T = TypeVar("T")

FindLosses = Callable[[], Iterable[str]]
"""Asks the cluster what a change would destroy, and returns or yields a whole sentence for each loss.

It runs in another thread, so it must not print or use `current()`.
"""


def ask_or_warn(client: HttpClient | str, action: str, find_losses: FindLosses) -> None:
    """Tell the operator what `action`, such as "Delete queue mails", would destroy. Raise Failure if they decline.

    This is for commands that scripts run without -y. So it asks only if stdin, stdout and stderr are all terminals, and
    otherwise warns on stderr. If nothing is lost, it prints nothing. With -y, it does not call `find_losses`. For a
    cluster that does not run, pass the words that name it in place of `client`.
    """
    invocation = current()
    asks = invocation.may_ask and sys.stdout.isatty()
    if invocation.assume_yes or (invocation.quiet and not asks):
        return
    cluster = client if isinstance(client, str) else name_cluster(client)
    if not (losses := count_losses(find_losses)):
        return
    if asks:
        invocation.confirm("\n".join([*losses, f"{printable(action)} on {cluster}?"]))
    else:
        invocation.notice(f"Warning for {cluster}: {' '.join(losses)}")


def warn_of_losses(find_losses: FindLosses) -> None:
    """Print the losses on stderr, for a command that asks no question. With -y or -q, do not call `find_losses`."""
    invocation = current()
    if invocation.assume_yes or invocation.quiet:
        return
    if losses := count_losses(find_losses):
        invocation.notice(f"Warning: {' '.join(losses)}")


def confirm_loss(client: HttpClient, question: str, find_losses: FindLosses = tuple) -> None:
    """Ask a question that needs an answer or -y, after the cluster's name and the losses. Raise Failure for a no."""
    invocation = current()
    facts = [f"On {name_cluster(client)}:", *count_losses(find_losses)] if invocation.may_ask else []
    invocation.confirm("\n".join([*facts, question]))


def confirm_unchanged(read: Callable[[], T], ask: Callable[[T], None]) -> T:
    """Ask about the state that `read` returns, and return it. Ask again if it has changed while the operator thought.

    This is for actions whose request can't name what was shown.
    """
    shown = read()
    while True:
        ask(shown)
        if not current().may_ask or (present := read()) == shown:
            return shown
        click.echo("That has changed meanwhile, so nothing was done yet.", err=True)
        shown = present


def name_cluster(client: HttpClient) -> str:
    """Return the words that name the client's cluster in a question, and keep the client with that cluster.

    Call it before `count_losses`, because the first request of a command may ask for a password.
    """
    cluster_id = client.api.list_clusters()["data"][0]["cluster_id"]
    client.cluster.follows = False
    return printable(f"cluster {cluster_id} at {client.server}")


def count_losses(find_losses: FindLosses, *, timeout_s: float | None = None) -> list[str]:
    """Return the sentences that `find_losses` yields in time, and one more if it has failed or is still counting."""
    timeout_s = timeout_s or COUNTING_S_MAX
    found: list[str] = []
    problem: str | None = f"counting took more than {timeout_s:g} s"

    def collect() -> None:
        nonlocal problem
        try:
            for loss in find_losses():
                found.append(loss)  # noqa: PERF402 - the caller may read the list before it is complete
            problem = None
        except Failure as failure:
            problem = failure.problem

    counting = threading.Thread(target=collect, name="kraft-counting", daemon=True)
    counting.start()
    counting.join(timeout_s)
    unknown = [] if problem is None else [f"Could not count what would be lost: {problem.removesuffix('.')}."]
    return [printable(sentence) for sentence in (*found, *unknown)]
