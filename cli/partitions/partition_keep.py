"""`kraft partition keep`: which replicas the cluster moves by itself."""

from typing import Final, Literal

import click

from cli.changes.questions import (
    confirm_changes,
)
from cli.client.http_client import HttpClient
from cli.terminal.invocation import command, current
from cli.terminal.rendering import print_document
from kraft_log.core.requests.session import CALLS

MEANINGS: Final = {
    "off": "Automatic repair is off: the cluster reassigns no replicas.",
    "repair": "The cluster restores the replicas of a broker that is down for {lost}, and adds those of growing "
    "topics.",
    "balance": "The cluster restores the replicas of a broker that is down for {lost}, adds those of growing topics, "
    "and gives each new broker its share.",
}


@command()
@click.argument("mode", type=click.Choice(list(MEANINGS)), required=False)
def keep(mode: Literal["off", "repair", "balance"] | None) -> None:
    """Set automatic repair and balancing of replicas. Without an argument, show the current mode.

    \b
      repair   restore the replicas of a broker down for broker.lost.after.ms,
               spread them again when a lost rack is back,
               and add replicas to topics that grow with the cluster
      balance  also give each new broker its share of replicas, once
      off      start no reassignments; running ones continue

    kraft status shows which replicas are moving or waiting to move.
    """  # noqa: D301 - click's mark for "keep these lines"
    invocation = current()
    client = HttpClient.of(invocation)
    if mode is None:
        found = client.api.get_keeping()
    else:
        change = CALLS.update_keeping({"replica_moves": mode})
        confirm_changes(client, f"Set the automatic reassignments to {mode}", [change])
        found = client.ask(change)
    seconds = found["lost_after_ms"] // 1000
    text = MEANINGS[found["replica_moves"]].format(lost=f"{seconds} s" if seconds < 120 else f"{seconds // 60} min")
    print_document(
        invocation, {"replica_moves": found["replica_moves"], "lost_after_ms": found["lost_after_ms"]}, [text]
    )
