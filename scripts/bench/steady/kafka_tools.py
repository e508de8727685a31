"""The rates that Kafka's own `ProducerPerformance` and `ConsumerPerformance` report, with their default settings."""

import os
import re
import subprocess
import time
from pathlib import Path
from typing import Final

from scripts.bench.peers.kafka_servers import JARS
from scripts.bench.peers.processes import Server
from scripts.bench.peers.pump import fail
from scripts.bench.steady.latency import RECORD_BYTES
from scripts.bench.steady.servers import default_topic

LOADS: Final = ("`ProducerPerformance`", "`ConsumerPerformance`", "`ConsumerPerformance`, from the disk")
MB_PER_MIB: Final = 1.048576
"""The tools print MiB, and call them MB."""


def round_of_rates(server: Server, folder: Path, records: int) -> tuple[float, float, float]:
    """Return the MB/s of the `LOADS` in a new topic. The server's data must be within `folder`."""
    topic = default_topic(server, f"tools-{time.time_ns()}")
    report = _run(server, "ProducerPerformance", topic, records, "--record-size", RECORD_BYTES, "--throughput", -1)
    if (written := re.search(rf"(?m)^{records} records sent, .*\(([\d.]+) MB/sec\).* 99th", report)) is None:
        fail(f"{server.name} has not taken all records: {report[-500:]}")
    os.sync()  # else Kafka's pages would be written during the next load
    cached = _read(server, topic, records)
    for path in folder.glob(f"**/{topic}-*/*.log"):
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    return MB_PER_MIB * float(written[1]), cached, _read(server, topic, records)


def _read(server: Server, topic: str, records: int) -> float:
    """Return the rate without the time that the consumer needs to join its group."""
    options = "--group", time.time_ns(), "--timeout", 120_000
    lines = _run(server, "ConsumerPerformance", topic, records, *options).splitlines()
    heading = next(line for line in lines if line.startswith("start.time"))
    figures = dict(zip(heading.split(", "), lines[-1].split(", "), strict=True))
    if int(figures["data.consumed.in.nMsg"]) != records:
        fail(f"{server.name} has not served {records} records: {figures}")
    return MB_PER_MIB * float(figures["fetch.MB.sec"])


def _run(server: Server, tool: str, topic: str, records: int, *more: object) -> str:
    options = ["-Xmx512M", "-XX:+UseG1GC", "-Dlog4j2.level=OFF", "-Duser.language=en", "-cp", f"{JARS}/*"]
    words = ["--bootstrap-server", f"127.0.0.1:{server.port}", "--topic", topic, "--num-records", records, *more]
    command = [os.environ.get("JAVA", "java"), *options, f"org.apache.kafka.tools.{tool}", *map(str, words)]
    ended = subprocess.run(command, capture_output=True, text=True, check=False)
    if ended.returncode:
        fail(f"{tool} with {server.name}: {ended.stdout[-500:]}{ended.stderr[-500:]}")
    return ended.stdout
