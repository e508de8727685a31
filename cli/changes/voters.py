"""Changes the number of a cluster's voters or removes voters, and waits until the change is committed."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Final, Literal, cast

from cli.client.cluster_partitions import list_brokers
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import current
from kraft_log.core.requests.session import CALLS

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from cli.client.http_client import HttpClient
    from kraft_log.api_types import KeepingData, QuorumData
    from kraft_log.core.protocol.calls import Call

POLL_S: Final = 0.1
VOTERS_TIMEOUT_S: Final = 30.0


def voter_ids(quorum: QuorumData) -> list[int]:
    """The voters of a quorum."""
    return [voter["node_id"] for voter in quorum["voters"]]


def keeping_voters(wanted: int) -> Call[KeepingData]:
    return CALLS.update_keeping({"wanted_voters": cast("Literal[0, 1, 3, 5]", wanted)})  # the node checks the number


def keep_voters(client: HttpClient, wanted: int) -> None:
    """Have the cluster maintain `wanted` voters by itself. With 0, the voters change only when an operator asks."""
    client.ask(keeping_voters(wanted))


def wait_for_voters(client: HttpClient, wanted: int, *, timeout_s: float = VOTERS_TIMEOUT_S) -> list[int]:
    """Wait until the cluster has `wanted` voters, or as many as its nodes allow, and return their ids.

    Raise Failure after the timeout.
    """
    brokers = list_brokers(client)
    running = {broker["broker_id"] for broker in brokers if not broker["is_fenced"]}
    drained = {broker["broker_id"] for broker in brokers if broker.get("is_drained")}

    def is_reached(quorum: QuorumData) -> bool:
        barred = {observer["node_id"] for observer in quorum["observers"] if not observer["may_vote"]}
        able = min(wanted, len({*voter_ids(quorum), *(running - barred)} - drained)) or 1
        # Round down to an odd number, because the cluster only aims at odd numbers of voters.
        return len(quorum["voters"]) == able - 1 + able % 2

    return _wait(client, is_reached, timeout_s)


def mark_drained(client: HttpClient, broker_ids: Collection[int]) -> None:
    """Mark the brokers as drained, so that the cluster gives them no replicas or votes by itself."""
    for broker_id in broker_ids:
        client.api.mark_broker_drained(broker_id)


def release_votes(client: HttpClient, node_ids: Collection[int]) -> list[int]:
    """Take the vote from each of these nodes that has one, wait for the change, and return the remaining voters.

    If the cluster maintains its number of voters, the nodes are only marked as drained, and the cluster replaces them.
    """
    quorum = client.api.get_quorum()
    if not (leaving := sorted(set(node_ids).intersection(voter_ids(quorum)))):
        return voter_ids(quorum)
    if quorum["wanted_voters"]:
        mark_drained(client, leaving)
    else:
        for node_id in leaving:
            client.api.remove_voter(node_id)
    ids = _wait(client, lambda now: set(leaving).isdisjoint(voter_ids(now)), VOTERS_TIMEOUT_S)
    warn_if_even(ids)
    return ids


def warn_if_even(ids: Collection[int]) -> None:
    if len(ids) % 2 == 0:
        current().notice(f"{len(ids)} voters tolerate no more failures than {len(ids) - 1}: kraft quorum add or remove")


def _wait(client: HttpClient, is_reached: Callable[[QuorumData], bool], timeout_s: float) -> list[int]:
    """Wait until the quorum satisfies `is_reached` and its leader has committed the whole log. Return the voters."""
    deadline_s = time.monotonic() + timeout_s
    while True:
        quorum = client.api.get_quorum()
        is_committed = quorum["node_id"] == quorum["leader_id"] and quorum["commit_index"] == quorum["log_end_index"]
        if is_committed and is_reached(quorum):
            return voter_ids(quorum)
        if time.monotonic() > deadline_s:
            notes = "; ".join(client.api.get_health(limit=0)["keeping"]) or "see kraft status"
            message = f"the voters are still {voter_ids(quorum)} after {timeout_s:g} s, and the cluster keeps trying"
            raise Failure(f"{message}: {notes}", ExitCode.UNAVAILABLE)
        time.sleep(POLL_S)
