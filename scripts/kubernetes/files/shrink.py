"""The chart's hooks: `drain N` before an upgrade to N nodes, and `remove N` after it.

Kubernetes stops the pods with the highest numbers, so the nodes with ids from N on leave. `drain` moves their replicas
and votes to the others; if it fails, Helm changes nothing. `remove` unregisters them once they have stopped.

This text is the command of the hooks' pods. It uses only the command `kraft`, and can be repeated.
"""

import json
import os
import subprocess
import sys
from typing import Any

ANSWER_S = "10"
STOP_S = "120"
PARTIAL = 5


def kraft(*arguments: object) -> bool:
    """Run a command, which prints its progress and its errors; returns whether it has succeeded."""
    return subprocess.run(["kraft", *map(str, arguments)], check=False).returncode == 0


def ask(*arguments: str) -> Any:
    """Return what a command prints, even if that lacks the offsets or the lag of a node. Return None if it fails."""
    command = ["kraft", *arguments, "--format", "json", "--timeout", ANSWER_S]
    answer = subprocess.run(command, stdout=subprocess.PIPE, check=False)
    return json.loads(answer.stdout) if answer.stdout and answer.returncode in (0, PARTIAL) else None


def drain(leaving: list[int]) -> str | None:
    """Take replicas and votes from these nodes; returns why that is not possible, or None."""
    partitions = ask("partition", "list")
    if partitions is None:
        return "the cluster does not respond"
    for row in partitions:
        if row["leader_id"] is None and set(leaving).intersection(row["replica_ids"]):
            return f"{row['topic_name']}-{row['partition_id']} has no leader to copy from: see `kraft status`"
    if not kraft("broker", "drain", *leaving):
        return "the other nodes can't take all replicas; each partition needs as many running nodes as it has replicas"
    quorum = ask("quorum", "status")
    if quorum is None or any(voter["node_id"] in leaving for voter in quorum["voters"]):
        return "one of them may still be a voter: let the cluster choose its voters, with `kraft quorum keep 3`"
    return None


def main(step: str, replicas: int) -> str | None:
    """Carry out one step; returns the message of its failure, or None."""
    brokers = ask("broker", "list")
    if brokers is None:
        # An upgrade that stops no pod must stay possible, because it may be what mends the cluster.
        if int(os.environ.get("INSTALLED_REPLICAS", "0")) <= replicas:
            return None
        return "The cluster does not respond, so its nodes can't be drained. No node was stopped."
    leaving = [broker["broker_id"] for broker in brokers if broker["broker_id"] >= replicas]
    # The second step drains too: a client may have put a new partition on these nodes since the first.
    if leaving and (reason := drain(leaving)) is not None:
        outcome = "No node was stopped." if step == "drain" else "Repeat the upgrade to unregister them."
        return f"Nodes {leaving} can't leave the cluster: {reason}. {outcome}"
    if step != "remove":
        return None
    for broker_id in leaving:
        if not kraft("broker", "remove", broker_id, "--timeout", STOP_S):
            return f"Node {broker_id} is drained, but still registered. Repeat the upgrade when its pod is gone."
    return None


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], int(sys.argv[2])))
