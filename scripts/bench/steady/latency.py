"""The latency of each record of a steady load: through a server, or through a bare loop that calls fdatasync."""

import os
import subprocess
import tempfile
import time
from array import array
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from scripts.bench.peers.comparison import JIT_SHARE_MAX, JIT_THREADS
from scripts.bench.peers.kafka_servers import CLIENT_OPTIONS, JARS
from scripts.bench.peers.processes import Server
from scripts.bench.peers.pump import fail
from scripts.bench.steady.servers import default_topic

JAVA_SOURCE: Final = Path(__file__).with_name("SteadyLoad.java")
WARM_UP_STEP_S: Final = 5
WARM_STEPS: Final = 2
"""A JVM compiles in bursts, so it must be warm for so many steps in a row."""
RECORD_BYTES: Final = 1024
BATCH_RECORDS: Final = 15
"""As many records as fit into a batch of Java's producer."""


class Run(NamedTuple):
    latencies_us: Sequence[int]
    """In the order in which the records were due."""
    per_s: int
    cpu_s: float = 0.0
    jit_s: float = 0.0
    """The part of `cpu_s` in which a JVM compiled."""

    @property
    def seconds(self) -> int:
        return len(self.latencies_us) // self.per_s

    @property
    def is_warm(self) -> bool:
        return self.jit_s <= JIT_SHARE_MAX * self.cpu_s


def percentiles_ms(latencies_us: Sequence[int], *shares: float) -> list[float]:
    ordered = sorted(latencies_us)
    return [ordered[round(share * (len(ordered) - 1))] / 1000 for share in shares]


def through_server(server: Server, *, per_s: int, seconds: int, warm_up_s: float) -> Run:
    """Warm the clients up, and a server's JVM for at most `warm_up_s`. Then measure one run."""
    java = [os.environ.get("JAVA", "java"), *CLIENT_OPTIONS, "-cp", f"{JARS}/*", str(JAVA_SOURCE)]
    command = [*java, str(server.port), default_topic(server, "steady"), str(per_s)]
    with (
        tempfile.NamedTemporaryFile() as file,
        subprocess.Popen([*command, file.name], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client,
    ):

        def run(seconds: int) -> Run:
            assert client.stdout is not None
            cpu_s = server.cpu_seconds()
            jit_s = server.exact_cpu_seconds(named=JIT_THREADS)
            print(seconds, file=client.stdin, flush=True)
            if (line := client.stdout.readline().strip()) != "done":
                fail(f"Java's clients of {server.name}: {line or 'they have ended; they need a JDK, not only a JRE'}")
            cpu_s = server.cpu_seconds() - cpu_s
            jit_s = server.exact_cpu_seconds(named=JIT_THREADS) - jit_s
            return Run(array("i", Path(file.name).read_bytes()), per_s, cpu_s, jit_s)

        try:
            deadline_s = time.monotonic() + warm_up_s
            steps = [run(WARM_UP_STEP_S) for _ in range(WARM_STEPS)]
            while time.monotonic() < deadline_s and not all(step.is_warm for step in steps[-WARM_STEPS:]):
                steps.append(run(WARM_UP_STEP_S))
            return run(seconds)
        finally:
            client.kill()


def through_bare_loop(folder: Path, *, per_s: int, seconds: int) -> Run:
    """Append the records that are due to one file and call fdatasync, whenever they fill a batch."""
    latencies_us = array("i")
    total = per_s * seconds
    record = os.urandom(RECORD_BYTES)
    with (folder / "bare").open("wb", buffering=0) as file:
        began_s = time.monotonic()
        while (done := len(latencies_us)) < total:
            time.sleep(max(0, began_s + (done + BATCH_RECORDS) / per_s - time.monotonic()))
            due = range(done, min(total, int((time.monotonic() - began_s) * per_s)))
            file.write(record * len(due))
            os.fdatasync(file.fileno())
            elapsed_s = time.monotonic() - began_s
            latencies_us.extend(int(1e6 * (elapsed_s - number / per_s)) for number in due)
    return Run(latencies_us, per_s)
