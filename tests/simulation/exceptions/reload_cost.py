"""Prints what a request that meets a bug at every retry costs the other groups of its shard.

    python -m tests.simulation.exceptions.reload_cost

Three simulated nodes share one core, because the virtual clock advances by the CPU time of each loop iteration. So
other processes of the machine hardly change the result. One client retries its commit after 0.1 s, as Kafka's clients
do. Another group commits every 20 ms.
"""

import asyncio
import io
import sys
import time
from typing import Final

from broker import event_log
from tests.simulation.exceptions.clients import GROUPS, KafkaClient, commit_request, now_s, pause
from tests.simulation.exceptions.poison import POISON, poisoned_shards, retry_for_ever
from tests.simulation.exceptions.world import World, simulated_world
from wire.messages import ApiKey

GROUPS_COUNTS: Final = (100, 1_000, 10_000)
MEASURED_S: Final = 20
DELAYED_S: Final = 0.015


def charge_cpu_time(world: World) -> None:
    run_once = world.loop._run_once

    def run_and_advance() -> None:
        began_s = time.process_time()
        run_once()
        world.loop._now_s += time.process_time() - began_s

    world.loop._run_once = run_and_advance


async def measure(world: World, groups_count: int) -> str:
    await world.begin()
    client = KafkaClient(world, GROUPS)
    for first in range(0, groups_count, 50):
        requests = (commit_request(f"group {number}", 1) for number in range(first, first + 50))
        await asyncio.gather(*(client.ask(ApiKey.OFFSET_COMMIT, 8, request) for request in requests))
    charge_cpu_time(world)
    poison = commit_request(POISON, 1)
    retries = retry_for_ever(KafkaClient(world, GROUPS), ApiKey.OFFSET_COMMIT, 8, lambda _: poison, 0.1)
    retrying = asyncio.ensure_future(retries)
    waits_s = []
    end_s = now_s() + MEASURED_S
    while (sent_s := now_s()) < end_s:
        await client.ask(ApiKey.OFFSET_COMMIT, 8, commit_request("group 0", len(waits_s)))
        waits_s.append(now_s() - sent_s)
        await pause(0.02)
    retrying.cancel()
    reloads_count = sum(node.client_bugs.reloads_count for node in world.nodes)
    waited_s = sum(wait_s for wait_s in waits_s if wait_s > DELAYED_S)
    return (
        f"{groups_count:,} groups: {reloads_count} reloads in {MEASURED_S} s, the longest commit took "
        f"{max(waits_s):.2f} s, and commits waited {waited_s / MEASURED_S:.0%} of the time\n"
    )


def main() -> None:
    event_log.configure(node_id=0, level="error", log_format="json", stream=io.StringIO())
    for groups_count in GROUPS_COUNTS:
        with simulated_world(3) as world, poisoned_shards():
            sys.stdout.write(world.run(measure(world, groups_count)))


if __name__ == "__main__":
    main()
