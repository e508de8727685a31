"""`kraft cluster`: show the metadata version, complete an upgrade, or confirm a move of the nodes' directories."""

from typing import Final, TypedDict

import click

from cli.changes.questions import confirm_changes, confirm_loss
from cli.client.http_client import HttpClient
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import command, current
from cli.terminal.lazy_group import LazyGroup
from cli.terminal.rendering import print_document
from kraft_log.core.requests.session import CALLS

COMMANDS: Final = {
    "version": ("cli.cluster:version", "Show the metadata version, and nodes with an older release."),
    "upgrade": ("cli.cluster:upgrade", "Complete an upgrade when all nodes run the new release."),
    "confirm": ("cli.cluster:confirm", "Confirm that a moved or restored cluster is not a copy."),
}
VOTERS_ADVICE: Final = "The cluster does not replace a lost voter automatically. To change that: kraft quorum keep 3"
REPLICAS_ADVICE: Final = (
    "The cluster does not restore a lost broker's replicas automatically. To change that: kraft partition keep repair"
)


@click.group(cls=LazyGroup, lazy=COMMANDS)
def cluster() -> None:
    """Complete an upgrade, or confirm that data directories were moved."""


@command(only_prints=True)
def version() -> None:
    """Show the cluster's metadata version, and which nodes run an older release."""
    invocation = current()
    found = read_version(HttpClient.of(invocation))
    print_document(invocation, found, [state_text(found)])


@command()
def upgrade() -> None:
    """Raise the cluster's metadata version, which turns on the features of the new release.

    Do this when all nodes run the new release and it works for you. You can't roll back afterwards, because the
    previous release can't read the new metadata.

    A terminal asks first, and a script needs -y.
    """
    invocation = current()
    client = HttpClient.of(invocation)
    found = read_version(client)
    if found["older_broker_ids"]:
        raise Failure(f"{_older_text(found)}: upgrade and restart first", ExitCode.CONFLICT)
    if found["version"] < found["latest_version"]:
        rise = CALLS.update_metadata_version({"version": found["latest_version"]})
        question = f"Raise the metadata version from {found['version']} to {found['latest_version']}?"
        confirm_loss(client, question, [rise])
        client.ask(rise)
        found = read_version(client)
        for advice in _keeping_advice(client):
            invocation.notice(advice)
    print_document(invocation, found, [state_text(found)])


@command()
def confirm() -> None:
    """Confirm that this cluster is not a copy, after the directories of all its voters were moved or restored.

    Until you confirm, the cluster serves reads and writes, but it changes nothing in remote storage and frees no disk
    space. Never confirm a copy whose original may run again, because the copy would then delete the original's records
    in remote storage.
    """
    invocation = current()
    client = HttpClient.of(invocation)
    confirm_changes(client, "Confirm that no other copy will ever use the remote storage", [CALLS.confirm_places()])
    had_moved = client.api.confirm_places()["had_moved"]
    text = (
        "Confirmed: the cluster uses its remote storage again." if had_moved else "The cluster needed no confirmation."
    )
    print_document(invocation, {"had_moved": had_moved}, [text])


def _keeping_advice(client: HttpClient) -> list[str]:
    """Return how to switch on each automatic repair that is off."""
    try:
        keeping = client.api.get_keeping()
    except Failure:
        return []  # the upgrade has succeeded, and must not look as if it had failed
    is_off = {VOTERS_ADVICE: not keeping["wanted_voters"], REPLICAS_ADVICE: keeping["replica_moves"] == "off"}
    return [advice for advice in is_off if is_off[advice]]


class Versions(TypedDict):
    """The cluster's metadata version, the latest possible version, and the brokers that run an older release."""

    version: int
    latest_version: int
    older_broker_ids: list[int]


def read_version(client: HttpClient) -> Versions:
    document = client.api.get_metadata_version()
    return Versions(
        version=document["version"],
        latest_version=document["latest_version"],
        older_broker_ids=document["older_broker_ids"],
    )


def state_text(found: Versions) -> str:
    if found["version"] >= found["latest_version"]:
        return f"The cluster has the latest metadata version, {found['version']}."
    next_step = _older_text(found) if found["older_broker_ids"] else "To complete the upgrade: kraft cluster upgrade"
    return f"The cluster has metadata version {found['version']} of {found['latest_version']}. {next_step}"


def _older_text(found: Versions) -> str:
    first, *others = found["older_broker_ids"]
    nodes = f"Nodes {', '.join(map(str, [first, *others]))} run" if others else f"Node {first} runs"
    return f"{nodes} an older release"
