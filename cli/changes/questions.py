"""The one rule for asking before a change. The node says what the change destroys, and commands only show that.

- With -y, a command acts at once.
- An operator at a terminal is asked whenever there is a consequence.
- A script needs -y for a consequence that the node marks, and otherwise gets a warning (Q12).
- A shim always gets the warning.
"""

import json
from collections import Counter, deque
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from http import HTTPStatus
from typing import Any, Final, TypeVar, cast

import click

from cli.client.http_client import HttpClient, RequestFailure
from cli.terminal.failure import Failure
from cli.terminal.invocation import current
from cli.terminal.plain_text import printable
from cli.terminal.rendering import count
from kraft_log.api_types import Consequence, ProposedChange
from kraft_log.core.protocol.calls import Call
from kraft_log.core.requests.session import CALLS

PREVIEW_BYTES_MAX: Final = 400_000
"""How large the changes of one preview may be. That keeps it below the node's limits on changes and on JSON values."""
FRAME_BYTES: Final = 50
"""About how many bytes a change takes besides its path and its body."""
SHOWN_MAX: Final = 50

T = TypeVar("T")
Changes = Sequence[Call[Any]]
"""The requests that a command is about to send."""


def confirm_changes(client: HttpClient, action: str, changes: Changes, *, details: Sequence[str] = ()) -> None:
    """Apply the rule to `action`, such as "Delete queue mails". Raise Failure if the command must not continue.

    `details` are the command's own sentences, such as advice about its options. They follow the consequences.
    """
    invocation = current()
    if invocation.assume_yes or not (found := read_consequences(client, changes)):
        return
    if invocation.may_ask:
        _ask(client, changes, found, [*details, f"{action} on {name_cluster(client)}?"])
    elif any(consequence["needs_confirmation"] for consequence in found) and not invocation.only_warns:
        raise Failure(f"{_text(found, details, ' ')} Nothing was changed: confirm with -y")
    else:
        invocation.notice(f"Warning for {printable(str(client.server))}: {_text(found, details, ' ')}")


def confirm_loss(client: HttpClient, question: str, changes: Changes = (), *, details: Sequence[str] = ()) -> None:
    """As `confirm_changes`, for a command that always needs an answer or -y."""
    invocation = current()
    if invocation.assume_yes:
        return
    found = read_consequences(client, changes)
    if invocation.may_ask:
        _ask(client, changes, found, [*details, question], heading=f"On {name_cluster(client)}:\n")
    else:
        invocation.confirm(_text(found, [*details, question], " "))


def ask_or_warn(place: str, action: str, sentences: Sequence[str]) -> None:
    """Apply the rule to what no node can judge, such as the start of a cluster. `place` names the cluster."""
    invocation = current()
    if invocation.may_ask and sentences:
        invocation.confirm(_text([], [*sentences, f"{action} on {place}?"], "\n"))
    elif sentences and not invocation.assume_yes:
        invocation.notice(f"Warning for {place}: {_text([], sentences, ' ')}")


def _ask(
    client: HttpClient, changes: Changes, shown: Sequence[Consequence], ending: Sequence[str], *, heading: str = ""
) -> None:
    """Ask, and ask again if there are other consequences by the time of the answer."""
    while True:
        current().confirm(heading + _text(shown, ending, "\n"))
        present = read_consequences(client, changes)
        if Counter(map(gist, present)) <= Counter(map(gist, shown)):
            return
        click.echo("That has changed meanwhile, so nothing was done yet.", err=True)
        shown = present


def gist(consequence: Consequence) -> Hashable:
    """Return what stays the same while clients write and work, since the counts of a busy topic never stand still.

    A yes to losing nothing is no yes to losing something, so the gist says which counts are 0, and which are unknown.
    """
    counts = consequence["counts"]
    if not counts:
        return consequence["sentence"]
    amounts = frozenset((name, None if number is None else number > 0) for name, number in counts.items())
    return consequence["kind"], consequence["needs_confirmation"], amounts, counts.get("dead_letters")


def _text(found: Sequence[Consequence], ending: Sequence[str], separator: str) -> str:
    sentences = [consequence["sentence"] for consequence in found]
    if len(found) > SHOWN_MAX:
        worst_first = sorted(found, key=lambda consequence: not consequence["needs_confirmation"])
        sentences = [consequence["sentence"] for consequence in worst_first[:SHOWN_MAX]]
        sentences.append(f"There are {count(len(found) - SHOWN_MAX, 'more consequence')}.")
    return separator.join(map(printable, [*sentences, *ending]))


def read_consequences(client: HttpClient, changes: Changes) -> list[Consequence]:
    """Return what the node says about these changes. Raises Failure, as the changes themselves would."""
    found: list[Consequence] = []
    first_index = 0
    parts = deque(_in_parts(changes))
    while parts:
        some = parts.popleft()
        try:
            of_part = client.ask(CALLS.preview_changes({"changes": some})._replace(is_write=False))["consequences"]
        except RequestFailure as failure:
            if failure.status != HTTPStatus.REQUEST_ENTITY_TOO_LARGE or len(some) == 1:
                raise
            # Only the node knows how many partitions the changes concern.
            middle = len(some) // 2
            parts.extendleft([some[middle:], some[:middle]])
            continue
        for consequence in of_part:
            consequence["change_indexes"] = [first_index + index for index in consequence["change_indexes"]]
            found.append(consequence)
        first_index += len(some)
    return found


def _in_parts(changes: Iterable[Call[Any]]) -> Iterator[list[ProposedChange]]:
    part: list[ProposedChange] = []
    size_bytes = 0
    for call in changes:
        change = {"method": call.method, "path": call.target, "body": json.loads(call.body or b"{}")}
        change_bytes = len(call.target) + len(call.body or b"") + FRAME_BYTES
        if part and size_bytes + change_bytes > PREVIEW_BYTES_MAX:
            yield part
            part = []
            size_bytes = 0
        part.append(cast("ProposedChange", change))
        size_bytes += change_bytes
    if part:
        yield part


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
    """Return the words that name the client's cluster in a question, and keep the client with that cluster."""
    cluster_id = client.api.list_clusters()["data"][0]["cluster_id"]
    client.cluster.follows = False
    return printable(f"cluster {cluster_id} at {client.server}")
