"""Prints what each main request costs all nodes together; `--rewrite` records that as the budget.

    python -m tests.simulation.budget [--rewrite]

Time is simulated and all delays are constant, so the counts repeat exactly. They come from the sources, also in a
checkout with compiled modules.
"""

import asyncio
import gc
import statistics
import sys
from typing import Any, Final

from api.http.app import create_app
from api.http.listener import HttpListener
from api.http.settings import HttpSettings
from api.kafka.context import KafkaContext
from api.kafka.listener import KafkaListener
from broker import event_log
from broker.access.listener_security import ListenerSecurity, SaslMechanism
from broker.configuration.config_values import Listener
from tests.simulation.budget.conditions import CONDITIONS
from tests.simulation.budget.counter import CLIENT, Calls, counting
from tests.simulation.budget.main_requests import REQUESTS, Clients, Send, login_port_of, produce
from tests.simulation.budget.recording import RECORDED, RECORDED_PYTHON, as_table
from tests.simulation.everything.system import simulated_system
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.harness.machines.process import SimulatedProcess, http_port_of
from tests.simulation.harness.machines.virtual_loop import OsProcess, virtual_loop

SETTINGS: Final = (
    "min.insync.replicas=1",
    "log.segment.bytes=100000000",
    "offsets.topic.num.partitions=1",
    "group.initial.rebalance.delay.ms=0",
    "log.redo.bytes=8388608",
)
NETWORK_S: Final = 0.0001
SYNC_S: Final = 0.0005
WARM_UP: Final = 20
"""The first requests fill caches, and a connection's first batches are checked record by record."""
COUNTED: Final = 7
AFTERMATH_S: Final = 0.005
"""What follows an answer within this time counts too: a sync, or a follower's next fetch."""
IDLE_S: Final = 15
"""A whole number of the periods of all frequent duties."""
IDLE_PARTITIONS: Final = 30


class HttpProcess(SimulatedProcess):
    def _further_listeners(self, context: KafkaContext, /) -> list[KafkaListener]:
        address = Listener("USERS", "127.0.0.1", login_port_of(self.node.broker_id))
        security = ListenerSecurity(mechanisms=(SaslMechanism.PLAIN,))
        return [KafkaListener(context, address, is_replication=False, security=security)]

    def _new_http_listeners(self) -> tuple[Any, ...]:
        return (HttpListener(create_app(self.node, HttpSettings()), None, http_port_of(self.node.broker_id)),)


async def count_request(send: Send) -> Calls:
    """The median of some requests, because a duty of the nodes' background runs during a few of them."""
    counted = []
    for _ in range(WARM_UP):
        await send()
        await asyncio.sleep(AFTERMATH_S)  # sleeps: virtual time
    for _ in range(COUNTED):
        with counting() as counter:
            await send()
            await asyncio.sleep(AFTERMATH_S)  # sleeps: virtual time
        counted.append(counter.calls)
    return Calls(*map(statistics.median_low, zip(*counted, strict=True)))


async def count_idleness(clients: Clients) -> Calls:
    """Heartbeats of brokers, the fetches of idle followers, and all other duties; the quorum is only a model."""
    await clients.topic(partitions=IDLE_PARTITIONS)
    await clients.cluster.run_for(3)
    with counting() as counter:
        await asyncio.sleep(IDLE_S)  # sleeps: virtual time
    return counter.calls


async def count_all(cluster: SimulatedCluster) -> dict[str, Calls]:
    for node_id in cluster.node_ids:
        cluster.machines[node_id].sync_s = (SYNC_S, SYNC_S)
        cluster.machines[node_id].disk.loses_covered_pages = False  # the disk's own calls would be counted
        cluster.start(node_id)
    await cluster.until(lambda: all(process.is_ready for process in cluster.processes.values()), "all are ready", 30)
    clients = Clients(cluster)
    counts = {f"{IDLE_S} idle seconds with {IDLE_PARTITIONS} partitions": await count_idleness(clients)}
    write_to_all = await produce(clients, acks=-1, replicas=3)
    await write_to_all()
    await cluster.run_for(2)  # each node takes its redo log into use at the first tick after a write
    for name, prepare in REQUESTS.items():
        counts[name] = await count_request(await prepare(clients))
    for condition in CONDITIONS:
        await condition.establish(clients)
        for name, prepare in condition.requests.items():
            counts[f"{name}, {condition.name}"] = await count_request(await prepare(clients))
    cluster.check()
    return counts


def measure() -> dict[str, Calls]:
    gc.disable()  # the collector calls finalizers, at moments that depend on every allocation before
    event_log.configure(node_id=0, level="error", log_format="json", stream=sys.stderr)
    with virtual_loop() as loop:
        cluster = SimulatedCluster(loop, seed=0)
        cluster.process_class, cluster.settings = HttpProcess, SETTINGS
        cluster.network.delay_s = lambda: NETWORK_S
        cluster.metadata.on_commit = cluster.metadata.on_propose = lambda *_: None  # no checker watches this run
        with cluster.network.with_descriptors(), simulated_system(loop, 0, lambda _url: None):
            return loop.run_until_complete(loop.create_task(count_all(cluster), context=OsProcess(CLIENT).context))


if __name__ == "__main__":
    if sys.argv[1:] not in ([], ["--rewrite"]):
        sys.exit(__doc__)
    if sys.argv[1:] and sys.version_info[:2] != RECORDED_PYTHON:
        sys.exit("record the budget with Python {}.{}: other versions make other calls".format(*RECORDED_PYTHON))
    table = as_table(measure())
    sys.stdout.write(table)
    if sys.argv[1:]:
        RECORDED.write_text(table, encoding="utf-8")
