"""The recipe in which clients ask far more than the nodes can do (L9)."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from tests.faults.everything.world import World
from tests.faults.harness.clients.floods import fences_of, flooding, is_overloaded

KILL_SHARE = 0.3


def flood(world: World) -> None:
    """Readers and writers overload all nodes over HTTP and Kafka, and sometimes a node dies meanwhile."""
    world.wait_well()
    if world.chance.random() < KILL_SHARE:
        victim = world.chance.choice(world.nodes)
        with _overloaded(world, acks="all"):  # a failover may lose records with acks=1
            world.advisor.down.add(victim)
            victim.kill()
        world.start(victim)
        return
    fences, term, leaders = fences_of(world.nodes), world.nodes[0].quorum()["term"], _partitions(world)
    with _overloaded(world, acks=world.chance.choice(("1", "all"))):
        pass
    assert not (fenced := fences_of(world.nodes) - fences), f"the flood alone has fenced nodes {[*fenced]} (L9)"
    assert world.nodes[0].quorum()["term"] == term, "the flood alone has caused an election in the quorum (L9)"
    lost = [
        name for name, row in _partitions(world).items() if name in leaders and _has_lost_leader(leaders[name], row)
    ]
    assert not lost, f"the flood alone has cost these partitions their leaders: {lost} (L9)"
    world.evidence.counts["floods without a fence or a lost leader"] += 1


@contextmanager
def _overloaded(world: World, *, acks: str) -> Iterator[None]:
    """Run the block in the middle of a flood, after which each partition must still take a write."""
    with flooding(world.nodes, acks=acks) as counts:
        time.sleep(world.chance.uniform(4, 8))  # sleeps: how long it lasts is what the seed draws
        world.evidence.counts["floods that overloaded a node"] += is_overloaded(world.nodes)
        yield
        time.sleep(world.chance.uniform(4, 8))  # sleeps: as above
        world.go_on()
    world.evidence.counts.update({f"flood: {name}": count for name, count in counts.items()})


def _partitions(world: World) -> dict[str, Any]:
    rows = world.nodes[0].ask("/v3/clusters/-/partitions")["data"]
    return {f"{row['topic_name']}-{row['partition_id']}": row for row in rows}


def _has_lost_leader(before: Any, after: Any) -> bool:
    """A leadership may only go back to the preferred replica, which the cluster does by itself after a restart."""
    has_returned = after["is_preferred_leader"] and not before["is_preferred_leader"]
    return bool(after["leader_epoch"] - before["leader_epoch"] > has_returned)
