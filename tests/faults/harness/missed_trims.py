"""A node misses a trim while it is down, and is elected as soon as it is in sync again (S36).

The node has the last record of the trimmed partition, so its first fetch shows that it has caught up. Only the response
to that fetch tells it of the trim. To let the election overtake that response, the leader's large packets to the node
are lost for a while, and a backlog in a second partition makes the response large. The controller is another node than
the leader, so the metadata still arrives.
"""

import contextlib
import json
import random
from collections import Counter
from collections.abc import Iterator
from typing import Final

from tests.faults.harness.battlefield import Battlefield
from tests.faults.harness.clients.client import TOPICS, DoubtfulError, NotSentError
from tests.faults.harness.clients.trims import BATCH, Trims
from tests.faults.harness.cluster import HEALED_S, Deadline, Node

BEHIND: Final = 0
TRIMMED: Final = 1
PARTITIONS: Final = (BEHIND, TRIMMED)
BACKLOG: Final = ("x" * 100_000,)
HELD_S: Final = 10.0
"""For how long the responses are held after the node is ready. A correct leader does not let it join meanwhile."""


@contextlib.contextmanager
def miss_trim(field: Battlefield, victim: Node, chance: random.Random, counts: Counter[str]) -> Iterator[None]:
    """Kill the victim and trim. Afterwards let it lead, and raise AssertionError if it serves a trimmed record."""
    others = [node for node in field.nodes if node is not victim]
    followers = chance.sample(others, 2)
    trims = Trims(field.nodes, f"missed-{chance.randrange(2**32)}", chance)
    topic = trims.topic
    _create(field, topic, [victim, *followers])
    for _ in range(2):
        _write(victim, topic, TRIMMED, BATCH)

    victim.kill()
    within = Deadline(HEALED_S)
    within.wait_until(lambda: _has_left(trims, victim, asked=followers[0]), "the dead node is not in sync")
    controller = field.cluster.quorum_leader(among=[node.node_id for node in others])
    leader = next(node for node in followers if node is not controller)
    within.wait_until(lambda: _elect(trims, leader, PARTITIONS, asked=controller), "a follower leads")
    _write(leader, topic, BEHIND, BACKLOG)
    within.wait_until(lambda: _trim_first_batch(trims, leader), "the trim is acknowledged")
    yield

    _return_and_lead(field, trims, victim, leader=leader, controller=controller)
    within = Deadline(HEALED_S)
    within.wait_until(lambda: trims.read_over_http(victim, TRIMMED), f"{topic} can be read over HTTP")
    within.wait_until(lambda: trims.read_over_kafka(victim, TRIMMED), f"{topic} can be fetched")
    counts.update(trims.counts)
    found = trims.judge()
    assert not found, f"S36: {'; '.join(violation.what for violation in found)}"
    field.cluster.kraft("topic", "delete", topic)


def _return_and_lead(field: Battlefield, trims: Trims, victim: Node, *, leader: Node, controller: Node) -> None:
    """Start the victim, and elect it at the first moment that the controller allows."""

    def leads() -> bool:
        """Whether the victim itself knows of its election, because until then it would still use a response."""
        if not _elect(trims, victim, (TRIMMED,), asked=controller):
            return False
        state = trims.describe(victim, TRIMMED)
        return state is not None and state["leader_id"] == victim.node_id

    field.network.narrow([(leader.node_id, victim.node_id)])
    try:
        field.start(victim)
        victim.wait_ready()
        with contextlib.suppress(AssertionError):
            Deadline(HELD_S).wait_until(leads, "the node is elected without a response")
    finally:
        field.network.heal()
    Deadline(HEALED_S).wait_until(leads, "the returned node is in sync and elected")


def _create(field: Battlefield, topic: str, replicas: list[Node]) -> None:
    broker_ids = [node.node_id for node in replicas]
    assignments = [{"partition_id": partition, "broker_ids": broker_ids} for partition in PARTITIONS]
    with replicas[0].client(timeout_s=HEALED_S) as client:
        configs = [{"name": "retention.ms", "value": "-1"}]
        wanted = {"topic_name": topic, "replicas_assignments": assignments, "configs": configs}
        answer = client.request("POST", TOPICS, json.dumps(wanted).encode())
    assert answer.status == 201, (answer.status, answer.body[:500])
    field.cluster.wait_well(topic, len(PARTITIONS))


def _write(node: Node, topic: str, partition: int, values: tuple[str, ...]) -> None:
    with node.client() as client:
        Deadline(HEALED_S).wait_until(
            lambda: client.send_batch(topic, partition, values)[0].offsets, f"{topic} takes a write"
        )


def _has_left(trims: Trims, node: Node, *, asked: Node) -> bool:
    state = trims.describe(asked, TRIMMED)
    return state is not None and node.node_id not in state["in_sync_replica_ids"]


def _elect(trims: Trims, node: Node, partitions: tuple[int, ...], *, asked: Node) -> bool:
    """Ask for the node's election, which is refused unless it is in sync. Return whether it is the leader now."""
    named = [{"topic_name": trims.topic, "partition_id": partition} for partition in partitions]
    election = {"election": "DESIGNATED", "leader_id": node.node_id, "partitions": named}
    with contextlib.suppress(NotSentError, DoubtfulError), asked.client() as client:
        answer = client.request("POST", "/v3/clusters/-/partitions:elect-leaders", json.dumps(election).encode())
        return answer.status == 207 and not answer.json()["failures"]
    return False


def _trim_first_batch(trims: Trims, leader: Node) -> bool:
    state = trims.describe(leader, TRIMMED)
    if state is None or state["leader_id"] is None:
        return False
    return trims.trim(TRIMMED, len(BATCH), state)
