"""Whether a busy machine has healthy nodes fenced or leaders moved, which decides how short the session can be."""

import contextlib
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Sequence
from typing import Final

from kraft_log.client import Client
from scripts.bench.failover import clients
from scripts.bench.failover.kills import client_settings, create_topics
from scripts.bench.failover.workload import Workload
from scripts.bench.nodes import Cluster, cluster
from scripts.bench.replication import kafka_port
from scripts.bench.report import bound

SPIN: Final = "import os, sys\nwhile os.getppid() == int(sys.argv[1]): sum(range(100_000))"
"""Ends by itself if the bench is killed."""
REPORT_S: Final = 60.0


def count_fences(*, minutes: float, busy: int, directory: str | None, settings: Sequence[str]) -> dict[str, object]:
    """Run three nodes with writers beside `busy` processes that only compute, and return the row of the results."""
    with (
        cluster(3, directory=directory, settings=settings) as made,
        Workload() as workload,
        contextlib.ExitStack() as stack,
    ):
        client = client_settings([kafka_port(node.directory) for node in made.nodes])
        create_topics(client)
        clients.start_http(workload, [node.port for node in made.nodes], range(3))
        clients.start_producers(workload, client)
        workload.wait_until_steady(for_s=0.5)
        for _ in range(busy):
            # Linux may divide the CPU among sessions. Each node has its own session, so each of these needs one too.
            spinner = subprocess.Popen([sys.executable, "-c", SPIN, str(os.getpid())], start_new_session=True)
            stack.enter_context(spinner)
            stack.callback(spinner.kill)
        elections_before = made.count_log_lines("became active controller")
        began_s = time.perf_counter()
        loads = []
        epochs_before = _sum_leader_epochs(made)
        while (left_s := began_s + 60 * minutes - time.perf_counter()) > 0:
            time.sleep(min(left_s, REPORT_S))
            loads.append(os.getloadavg()[0])
            print(f"  load {loads[-1]:.1f}, fences {_count_fences(made)}", file=sys.stderr, flush=True)
        workload.wait_until_steady(for_s=0)
        fences = _count_fences(made)
        moved = _sum_leader_epochs(made) - epochs_before
        return {
            "minutes": minutes,
            "median load": statistics.median(loads),
            "highest load": max(loads),
            "longest pause s": max(workload.pauses_s(since_s=began_s).values()),
            "new controllers": made.count_log_lines("became active controller") - elections_before,
            "fences": fences,
            "moved leaders": moved,
            "bound": bound(fences + moved, at_most=0),
        }


def _sum_leader_epochs(made: Cluster) -> int:
    """Return a number that rises by one whenever any partition gets a new leader."""
    with Client([f"127.0.0.1:{node.port}" for node in made.nodes]) as client:
        return sum(partition["leader_epoch"] for partition in client.api.list_all_partitions()["data"])


def _count_fences(made: Cluster) -> int:
    return made.count_log_lines("command committed", "FenceBroker")
