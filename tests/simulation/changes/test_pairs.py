"""Two administrative changes end as they do with a pause between them, however quickly the second follows (S36, Q2).

Each pair runs once with a pause, which gives the expected state, and once in each of the `MODES`. The state is compared
when it has settled, after a power failure of all nodes, and when the records come from remote storage.
"""

import functools
import itertools
import os
from typing import Any, Final

import pytest

from tests.simulation.changes.pairs import CHANGES, PAIRS, REFUSED, Pair
from tests.simulation.changes.subject import Subject
from tests.simulation.everything.cluster import WholeCluster
from tests.simulation.harness.clients.clients import Client
from tests.simulation.harness.machines.cluster import simulated_cluster

MODES: Final = ("at-once", "leader-killed", "controller-killed", "follower-absent")
"""The controller also coordinates all groups, transactions and schedules. The absent follower misses both changes,
returns, and is elected as soon as it is in sync."""
SEED: Final = int(os.environ.get("KRAFT_TEST_SEED", "1"))
COORDINATORS: Final = ("__consumer_offsets", "__schedules", "__transaction_state")
SETTLE_S: Final = 6.0


async def apply(subject: Subject, change: str) -> list[bool]:
    """Return whether each step of the change has succeeded."""
    responses = [await CHANGES[step](subject) for step in change.split("+")]
    return [status < 300 and not (document or {}).get("failures") for status, document in responses]


async def elect_at_once(subject: Subject, node_id: int, *topics: str) -> None:
    deadline_s = subject.cluster.loop.time() + 20
    while not await subject.elect(node_id, *topics):
        assert subject.cluster.loop.time() < deadline_s, f"node {node_id} is not elected"
        await subject.cluster.run_for(0.01)


async def settle(cluster: WholeCluster) -> None:
    cluster.heal()
    await cluster.until(cluster.is_ready, "all nodes ready", 30)
    await cluster.run_for(SETTLE_S)


async def change_twice(subject: Subject, pair: Pair, mode: str) -> list[bool]:
    cluster = subject.cluster
    if mode == "follower-absent":
        cluster.kill(subject.follower_id)
        await cluster.until(lambda: cluster.watch.image.brokers[subject.follower_id].fenced, "a fenced follower", 20)
    outcomes = await apply(subject, pair.first)
    if mode == "paused":
        await cluster.run_for(SETTLE_S)
    elif mode == "leader-killed":
        cluster.kill(subject.leader_id)
        cluster.start(subject.leader_id)
    elif mode == "controller-killed":
        cluster.kill(subject.other_id)
        cluster.start(subject.other_id)
    outcomes += await apply(subject, pair.second)
    if mode == "follower-absent":
        cluster.start(subject.follower_id)
        await elect_at_once(subject, subject.follower_id, "t")
        await subject.records()
    return outcomes


async def play(cluster: WholeCluster, pair: Pair, mode: str) -> dict[str, Any]:
    controller_id = cluster.controller_id
    leader_id, follower_id = (node_id for node_id in cluster.node_ids if node_id != controller_id)
    subject = Subject(cluster, pair.start, (leader_id, follower_id, controller_id))
    async with subject.session:
        await subject.prepare()
        await elect_at_once(subject, controller_id, *COORDINATORS)
        await cluster.run_for(cluster.rng.uniform(1.0, 2.0))  # the seed places the changes among the nodes' timers
        seen = {"outcomes": await change_twice(subject, pair, mode)}
        await settle(cluster)
        seen["settled"] = await subject.observe()
        for node_id in cluster.node_ids:
            cluster.fail_power(node_id)
        await settle(cluster)
        await elect_at_once(subject, follower_id, "t")
        assert await subject.observe() == seen["settled"], "a restart has changed the state"
        if subject.has_queue:
            seen["jobs"] = await subject.drain()
        elif pair.start not in ("group", "schedule") and seen["settled"]["records"]:
            await subject.free()
            assert await subject.records() == seen["settled"]["records"], "remote storage has other records"
    cluster.check()
    return seen


def run(pair: Pair, mode: str, seed: int = SEED) -> dict[str, Any]:
    async def live(cluster: WholeCluster) -> dict[str, Any]:
        cluster.heal()
        await cluster.until(cluster.is_ready, "a new cluster ready", 30)
        return await Client(cluster, 0).run(play(cluster, pair, mode), "operator")

    with simulated_cluster(seed, WholeCluster) as cluster:
        cluster.settings += ("auto.leader.rebalance.enable=false",)
        return cluster.loop.run_until_complete(live(cluster))


@functools.cache
def with_a_pause(pair: Pair) -> dict[str, Any]:
    seen = run(pair, "paused")
    assert all(seen["outcomes"]) == (pair not in REFUSED)
    return seen


def ended_count(seen: dict[str, Any]) -> int:
    return sum(seen["settled"]["queue"][name] for name in ("dead_count", "dropped_count", "expired_count"))


def cases() -> list[Any]:
    """Return all cases. CI runs those that are known to need a guard in the nodes, and `--long` every 49th too."""
    guarded = {
        (Pair("tiered", "trim", "compact"), "at-once"),
        (Pair("tiered", "trim", "untier"), "follower-absent"),
        (Pair("tiered-compacted", "trim", "uncompact"), "at-once"),
        (Pair("queue", "cancel", "queue_to_end"), "at-once"),
        (Pair("faultless-queue", "cancel", "no_letters"), "at-once"),
    }
    found = []
    for number, case in enumerate(itertools.product(PAIRS, MODES), start=1):
        pair, mode = case
        if mode == "follower-absent" and pair.first == "shrink":
            continue  # the follower can't get its replica back while it is down
        mark = pytest.mark.regression if number % 49 == 0 else pytest.mark.long
        if case in guarded:
            mark = pytest.mark.ci
        found.append(pytest.param(*case, id="-".join(map(str, case)), marks=mark))
    return found


@pytest.mark.parametrize(("pair", "mode"), cases())
def test_a_pair_of_changes_ends_as_with_a_pause(pair, mode):
    seen = run(pair, mode)
    if pair.second == "no_letters" and all(seen["outcomes"]):
        assert not seen["settled"]["queue"]["dead_count"], "a letter waits in a topic that its queue has left (S37)"
    if pair.may_count_a_letter_as_lost:
        assert ended_count(seen) == ended_count(with_a_pause(pair))
    elif not pair.acts_later:
        assert seen == with_a_pause(pair)
