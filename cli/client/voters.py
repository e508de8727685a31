"""Asks a cluster for a number of voters or to let a voter go, and waits until that is so."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Final, Literal, cast

from cli.client.cluster_partitions import list_brokers
from cli.client.http_client import HttpClient, RequestFailure
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import current

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from kraft_log.api_types import QuorumData

CHANGING_VOTERS_VERSION: Final = 4
POLL_S: Final = 0.1
PATIENCE_S: Final = 30.0


def voter_ids(quorum: QuorumData) -> list[int]:
    """The voters of a quorum."""
    return [voter["node_id"] for voter in quorum["voters"]]


def can_change_voters(client: HttpClient) -> bool:
    """Whether the cluster's metadata version allows it."""
    try:
        return client.api.get_metadata_version()["version"] >= CHANGING_VOTERS_VERSION
    except RequestFailure as failure:
        if failure.exit_code is ExitCode.NOT_FOUND:  # the first release
            return False
        raise


def keep_voters(client: HttpClient, wanted: int) -> None:
    """Let the cluster keep this many voters; with 0 they change only on request."""
    client.api.update_keeping({"wanted_voters": cast("Literal[0, 1, 3, 5]", wanted)})  # the node checks the number


def wait_for_voters(client: HttpClient, wanted: int, *, timeout_s: float = PATIENCE_S) -> list[int]:
    """The voters, once they are as many as `wanted` and the running nodes allow; raises Failure after the timeout."""
    brokers = list_brokers(client)
    running = {one["broker_id"] for one in brokers if not one["is_fenced"]}
    drained = {one["broker_id"] for one in brokers if one.get("is_drained")}

    def is_reached(quorum: QuorumData) -> bool:
        barred = {one["node_id"] for one in quorum["observers"] if not one["may_vote"]}
        able = min(wanted, len({*voter_ids(quorum), *(running - barred)} - drained)) or 1
        return len(quorum["voters"]) == able - 1 + able % 2

    return _wait(client, is_reached, timeout_s)


def mark_drained(client: HttpClient, broker_ids: Collection[int]) -> None:
    """Keep the cluster from giving these brokers replicas or votes by itself."""
    for broker_id in broker_ids if can_change_voters(client) else ():
        client.api.mark_broker_drained(broker_id)


def release_votes(client: HttpClient, node_ids: Collection[int]) -> list[int]:
    """Return the voters once none of these nodes is one. The cluster replaces them if it keeps its voters."""
    quorum = client.api.get_quorum()
    if not (leaving := sorted(set(node_ids).intersection(voter_ids(quorum)))):
        return voter_ids(quorum)
    if quorum["wanted_voters"]:
        mark_drained(client, leaving)
    for node_id in () if quorum["wanted_voters"] else leaving:
        client.api.remove_voter(node_id)
    ids = _wait(client, lambda now: set(leaving).isdisjoint(voter_ids(now)), PATIENCE_S)
    warn_if_even(ids)
    return ids


def warn_if_even(ids: Collection[int]) -> None:
    if len(ids) % 2 == 0:
        current().notice(f"{len(ids)} voters outlast no more failures than {len(ids) - 1}: kraft quorum add or remove")


def _wait(client: HttpClient, is_reached: Callable[[QuorumData], bool], timeout_s: float) -> list[int]:
    """Wait until the leader has committed voters that fit."""
    deadline_s = time.monotonic() + timeout_s
    while True:
        quorum = client.api.get_quorum()
        is_committed = quorum["node_id"] == quorum["leader_id"] and quorum["commit_index"] == quorum["log_end_index"]
        if is_committed and is_reached(quorum):
            return voter_ids(quorum)
        if time.monotonic() > deadline_s:
            notes = "; ".join(client.api.get_health(limit=0)["keeping"]) or "see kraft status"
            message = f"the voters are still {voter_ids(quorum)} after {timeout_s:g} s, and the cluster goes on trying"
            raise Failure(f"{message}: {notes}", ExitCode.UNAVAILABLE)
        time.sleep(POLL_S)
