"""One flood against a new cluster of three limited nodes, from its start to its figures."""

import asyncio
import gc
import multiprocessing
import os
import re
import shutil
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple
from unittest.mock import patch

from kraft_log import Client
from scripts.bench.nodes import KRAFT, Cluster, Node, cluster
from scripts.bench.overload.bystanders import SMALL_TOPIC, Observations, observe
from scripts.bench.overload.cpu_limits import cpu_limit
from scripts.bench.overload.flood import Flood, Tally, running
from scripts.bench.overload.links import HOST, HttpLink, Network, Target
from scripts.bench.replication import kafka_port
from tests.faults.harness.disks.preload import (  # type: ignore[import-untyped, unused-ignore]  # mypy may skip tests/
    DATA,
    FailingCalls,
)

SETTINGS: Final = ("max.connections.per.ip=10000",)
"""All clients have one address here, which those of a real flood do not."""
SHRINKS: Final = re.compile(rb"^kafka_server_replicamanager_isrshrinks_total\S* (\S+)", re.MULTILINE)
WELL_S_MAX: Final = 60


@dataclass(frozen=True, slots=True)
class Setup:
    """What the command line chooses for all floods."""

    seconds: float = 30.0
    capacity_s: float = 8.0
    cores: float = 0.25
    times: float = 5.0
    kraft: str = KRAFT
    directory: str | None = None
    settings: tuple[str, ...] = ()


class Events(NamedTuple):
    """Counts of what load alone must never cause."""

    fences: int
    quorum_elections: int
    partition_elections: int
    shrinks: int
    transaction_timeouts: int


@dataclass(frozen=True, slots=True)
class Result:
    """The figures of one flood. Rates are in the flood's unit."""

    capacity_per_s: float
    capacity_cpu_share: float
    """How much of their limit the nodes have used while the capacity was measured."""
    tally: Tally
    last_error: str
    clients: int
    client_cores: float
    """The CPU time of the flood's clients."""
    client_lag_s: float
    """The median delay of the clients' own loop. A long one causes timeouts for which the nodes are not to blame."""
    events: Events
    rebalances: int
    repeated_jobs: int
    lost_records: int
    memory_ratio: float
    seen: Observations


def run_trial(kind: type[Flood], setup: Setup, logs: Path | None = None) -> Result:
    """Start a cluster, flood it and remove it. With `logs`, copy the nodes' logs into that folder first."""
    options = ("--secure", "--host", "localhost") if kind.is_secure else ()
    settings = (*SETTINGS, *setup.settings)
    with (
        _disk(kind.sync_delay_s, setup.directory) as directory,
        cluster(3, directory=directory, settings=settings, kraft=setup.kraft, options=options) as made,
    ):
        try:
            return asyncio.run(_flood(kind, made, setup))
        finally:
            for node in made.nodes:
                if not node.is_running():
                    print(f"bench: node {node.node_id} has died; --logs keeps its log", file=sys.stderr)
                if logs:
                    for log in node.directory.glob("kraft.log*"):
                        folder = Path(logs, node.directory.name)
                        folder.mkdir(parents=True, exist_ok=True)
                        shutil.copy(log, folder)


@contextmanager
def _disk(sync_delay_s: float, parent: str | None) -> Iterator[str | None]:
    """Yield a folder in which each fsync takes so much longer, for the nodes that start during the block."""
    if not sync_delay_s:
        yield parent
        return
    with tempfile.TemporaryDirectory(dir=parent) as root, closing(FailingCalls(Path(root))) as calls:
        (folder := Path(root, "data")).mkdir()
        calls.delay_syncs(DATA, sync_delay_s)
        with patch.dict(os.environ, calls.environment()):
            yield str(folder)
        assert calls.failures, "no fsync was delayed"


async def _flood(kind: type[Flood], made: Cluster, setup: Setup) -> Result:
    nodes = made.nodes
    security = made.directory / "security"
    password = (security / "admin-password").read_text().strip() if kind.is_secure else None
    target = Target([node.port for node in nodes], [kafka_port(node.directory) for node in nodes], password)
    with ExitStack() as stack:
        gc.disable()  # with thousands of clients, collections would take a fifth of their time
        stack.callback(gc.enable)
        limits = [stack.enter_context(cpu_limit(node.pid)) for node in nodes]
        bystanders = stack.enter_context(ProcessPoolExecutor(1, multiprocessing.get_context("spawn")))
        for pid in (bystanders.submit(os.getpid).result(), os.getpid()):
            stack.enter_context(cpu_limit(pid))  # only for the weight
        client = stack.enter_context(_client(target, security / "ca.pem"))
        flood = kind(network := stack.enter_context(Network(target)))
        client.create_topic(SMALL_TOPIC, partitions=len(nodes), replicas=len(nodes))
        await _wait_until_well(client)
        idle_bytes = {node.node_id: node.rss_bytes() for node in nodes}
        flood.prepare(client)
        async with flood.connected():
            await _wait_until_well(client)
            before = await _count_events(made, client, network)
            for limit in limits:
                limit.set(setup.cores)
            cpu_s = _cpu_s(nodes)
            began_s = time.monotonic()
            capacity_per_s = await flood.measure_capacity(setup.capacity_s)
            cpu_share = (_cpu_s(nodes) - cpu_s) / (time.monotonic() - began_s) / (len(nodes) * setup.cores)
            if not capacity_per_s:
                raise RuntimeError(f"no request has succeeded without a flood. The last error: {flood.last_error}")
            end_s = time.monotonic() + 1 + setup.seconds
            watching = asyncio.wrap_future(bystanders.submit(observe, target, nodes, end_s))
            await asyncio.sleep(1)  # the bystanders connect
            cpu_s = time.process_time()
            lags_s = [0.0]
            async with running([_measure_lag(lags_s)]):
                tally = await flood.offer(setup.times * capacity_per_s, until_s=end_s)
            client_cores = (time.process_time() - cpu_s) / setup.seconds
            seen = await watching
            for limit in limits:
                limit.set(None)
        await _wait_until_well(client)
        after = await _count_events(made, client, network)
        return Result(
            capacity_per_s=capacity_per_s,
            capacity_cpu_share=cpu_share,
            tally=tally,
            last_error=flood.last_error,
            clients=flood.count_clients(setup.times * capacity_per_s),
            client_cores=client_cores,
            client_lag_s=statistics.median(lags_s),
            events=Events(*(now - then for now, then in zip(after, before, strict=True))),
            rebalances=flood.rebalances,
            repeated_jobs=flood.repeated_jobs,
            lost_records=flood.count_lost(client),
            memory_ratio=max(seen.peak_bytes[node_id] / idle for node_id, idle in idle_bytes.items()),
            seen=seen,
        )


def _client(target: Target, ca_file: Path) -> Client:
    if target.password is None:
        return Client([f"{HOST}:{port}" for port in target.http_ports])
    servers = [f"https://localhost:{port}" for port in target.http_ports]
    return Client(servers, user="admin", password=target.password, ca_file=ca_file)


async def _measure_lag(lags_s: list[float]) -> None:
    while True:
        due_s = time.monotonic() + 0.5
        await asyncio.sleep(0.5)
        lags_s.append(time.monotonic() - due_s)


def _cpu_s(nodes: list[Node]) -> float:
    return sum(node.cpu_seconds() for node in nodes)


async def _wait_until_well(client: Client) -> None:
    """Wait until health has no complaint, or warn if that takes too long."""
    deadline_s = time.monotonic() + WELL_S_MAX
    while True:
        if (health := client.api.get_health())["healthy"]:
            return
        if time.monotonic() > deadline_s:
            print(f"bench: without load, the cluster is still not well: {health['reasons']}", file=sys.stderr)
            return
        await asyncio.sleep(0.2)


async def _count_events(made: Cluster, client: Client, network: Network) -> Events:
    shrinks = 0
    for port in network.target.http_ports:
        with HttpLink(network, port) as link:
            scrape = await link.ask(network.target.request("monitor", "GET", "/metrics"), timeout_s=60, keeps_body=True)
        (count,) = SHRINKS.findall(scrape.body)
        shrinks += round(float(count))
    return Events(
        fences=made.count_log_lines("command committed", '"FenceBroker"'),
        quorum_elections=client.api.get_quorum()["term"],
        partition_elections=sum(partition["leader_epoch"] for partition in client.api.list_all_partitions()["data"]),
        shrinks=shrinks,
        transaction_timeouts=made.count_log_lines("transaction timed out"),
    )
