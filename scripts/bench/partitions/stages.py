"""Where a keyed write of Java's producer spends its time, from `send` until its leader answers.

The load is 2,000 records a second for three nodes. `stages.c` notes the nodes' system calls with their bytes, and each
record is followed through them by its key. Of the two followers, the one whose report arrives last counts.

`usual_ms` is the mean of the middle half of the records, by their whole time, and `slowest_ms` that of the slowest
hundredth. Records that did not pass a redo log are left out. It needs Linux, a C compiler, a JDK and Kafka's jars.
"""

import mmap
import os
import re
import statistics
import struct
import subprocess
import tempfile
from collections import defaultdict
from collections.abc import Container, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Final
from unittest.mock import patch

from runtime.system.linux_calls import memfd_create
from scripts.bench.nodes import KRAFT
from scripts.bench.partitions.sides import Side, running_side
from scripts.bench.peers import kafka_servers
from scripts.bench.peers.keyed_loads import JavaClient, java_client
from scripts.bench.peers.processes import AbsentError
from scripts.bench.report import parser, show
from wire.connection import read_request
from wire.frames import Frames
from wire.messages.produce import ProduceRequest
from wire.record_batch import RecordBatch

STAGES: Final = (
    "in the client and the leader's socket",
    "the leader appends",
    "waiting for the follower's fetch",
    "in the follower's socket",
    "the follower appends",
    "waiting for the next frame",
    "the frame is written",
    "the follower reports",
    "in the leader's socket",
    "the leader answers",
)
PER_S: Final = 2_000
RUN_S: Final = 4
WARM_UP_S: Final = 10
TRACE_BYTES: Final = 160 << 20
RECEIVED, APPENDED, SENT, SUBMITTED, DURABLE = range(1, 6)
REPLIES: Final = {RECEIVED: SENT, SENT: RECEIVED, SUBMITTED: DURABLE}
POSITION: Final = struct.Struct("=q")
EVENT: Final = struct.Struct("=qqiiq")
KEY: Final = re.compile(rb"\x10(.{8})\x80\x10", re.DOTALL)
"""A key of 8 bytes, between its own length and that of a value of 1 KiB."""


@dataclass(slots=True)
class Event:
    """One system call of a node's loop. `channel` is a descriptor, or the kernel's queue of the redo log."""

    time_ms: float
    node: int
    channel: int
    kind: int
    data: bytes
    reply_ms: float = 0.0
    """The time of the next event in the other direction of the same channel, or 0 if there is none."""


@contextmanager
def traced_side(kraft: str, directory: str | None) -> Iterator[tuple[Side, mmap.mmap]]:
    """Start three nodes with `stages.c`. Their trace lies in memory, so that it does not keep the disk busy."""
    with tempfile.TemporaryDirectory() as folder, os.fdopen(memfd_create("trace"), "r+b") as file:
        library = f"{folder}/stages.so"
        source = Path(__file__).with_suffix(".c")
        subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
        file.write(bytes(TRACE_BYTES))
        with (
            mmap.mmap(file.fileno(), TRACE_BYTES) as trace,
            patch.dict(os.environ, LD_PRELOAD=library, KRAFT_BENCH_TRACE=f"/proc/{os.getpid()}/fd/{file.fileno()}"),
            running_side(kraft, directory, None, []) as side,
        ):
            yield side, trace


def trace_run(side: Side, trace: mmap.mmap, java: JavaClient, topic: str) -> list[Event]:
    POSITION.pack_into(trace, 0, POSITION.size)
    java.write(side.port, topic, per_s=PER_S, seconds=RUN_S)
    (end,) = POSITION.unpack_from(trace)
    POSITION.pack_into(trace, 0, 0)
    return read_events(trace[POSITION.size : end], {node.pid for node in side.nodes})


def read_events(data: bytes, loops: Container[int]) -> list[Event]:
    """Return the events of the threads `loops`. A node's loop runs in the thread that has the id of its process."""
    events = []
    at = 0
    while at + EVENT.size <= len(data):
        time_ns, channel, thread, kind, size = EVENT.unpack_from(data, at)
        at += EVENT.size + abs(size)  # a node may still have been writing the last event
        if thread in loops:
            events.append(Event(time_ns / 1e6, thread, channel, kind, data[at - size : at]))
    next_ms: dict[tuple[int, int, int | None], float] = {}
    for event in reversed(events):
        event.reply_ms = next_ms.get((event.node, event.channel, REPLIES.get(event.kind)), 0.0)
        next_ms[event.node, event.channel, event.kind] = event.time_ms
    return events


def stage_times(events: Sequence[Event]) -> Iterator[list[float]]:
    """Yield the milliseconds in each of the `STAGES`, for each record whose whole way was traced."""
    ways: defaultdict[bytes, list[Event]] = defaultdict(list)
    for event in events:
        for key in KEY.findall(event.data):
            ways[key].append(event)
    producers = {(way[0].node, way[0].channel) for way in ways.values() if way[0].kind == RECEIVED}
    for channel in producers:
        for key, created_ms, answered_ms in _writes(
            [event for event in events if (event.node, event.channel) == channel]
        ):
            if moments := _moments(ways[key]):
                yield [after - before for before, after in pairwise([created_ms, *moments, answered_ms])]


def _writes(connection: Sequence[Event]) -> Iterator[tuple[bytes, float, float]]:
    """Yield the key, the time of `send` and the time of the answer for each record of a producer's connection."""
    requests = Frames(TRACE_BYTES)
    answers = Frames(TRACE_BYTES)
    frames = [frame for event in connection if event.kind == RECEIVED for frame in requests.receive(event.data)]
    answered_ms = [event.time_ms for event in connection if event.kind == SENT for _ in answers.receive(event.data)]
    for frame, time_ms in zip(frames, answered_ms, strict=False):
        if isinstance(request := read_request(frame).request(), ProduceRequest):
            for data in request.topic_data[0].partition_data:
                for record in RecordBatch(data.records or b"", 0).records():
                    yield record.key or b"", record.timestamp_ms + 0.5, time_ms  # a timestamp is rounded down


def _moments(way: Sequence[Event]) -> list[float]:
    """Return the borders between a record's stages, from the events that have its key. Empty if any is lacking."""
    sent, received = ([event for event in way if event.kind == kind] for kind in (SENT, RECEIVED))
    if (len(sent), len(received)) != (2, 3):
        return []
    last = max(sent, key=lambda event: event.reply_ms)
    # An answer begins with its length and its correlation id, which tell the answers to the two followers apart.
    copies = [event for event in received[1:] if event.data[:8] == last.data[:8]]
    if len(copies) != 1 or not last.reply_ms:
        return []
    leader, follower = (
        {event.kind: event for event in way if event.node == node} for node in (last.node, copies[0].node)
    )
    if SUBMITTED not in follower:
        return []
    copy = follower[RECEIVED]
    frame = follower[SUBMITTED]
    steps = leader[RECEIVED], leader[APPENDED], last, copy, follower[APPENDED], frame
    return [*(step.time_ms for step in steps), frame.reply_ms, copy.reply_ms, last.reply_ms]


def lines(times: Sequence[Sequence[float]]) -> list[dict[str, object]]:
    rows = [[*record, sum(record)] for record in sorted(times, key=sum)]
    parts = {"usual_ms": rows[len(rows) // 4 : 3 * len(rows) // 4], "slowest_ms": rows[99 * len(rows) // 100 :]}
    return [
        {"stage": stage} | {name: round(statistics.fmean(row[at] for row in part), 2) for name, part in parts.items()}
        for at, stage in enumerate((*STAGES, "all"))
    ]


def main() -> None:
    options = parser(__doc__)
    options.add_argument("--partitions", type=int, default=100, help="of the topic (default: 100)")
    options.add_argument("--runs", type=int, default=5, help=f"of {RUN_S} s each (default: 5)")
    chosen = options.parse_args()
    if chosen.partitions < 1 or chosen.runs < 1:
        options.error("--partitions and --runs must be above 0")
    try:
        kafka_servers.version()
    except AbsentError as error:
        options.error(f"Java's producer needs Kafka's jars; get them {error}")
    with java_client() as java, traced_side(KRAFT, chosen.directory) as (side, trace):
        topic = side.topic(chosen.partitions)
        java.write(side.port, topic, per_s=PER_S, seconds=WARM_UP_S)
        times = [
            record_times
            for _ in range(chosen.runs)
            for record_times in stage_times(trace_run(side, trace, java, topic))
        ]
    if len(times) < PER_S:
        raise SystemExit("bench: too few records were traced: the disk or the system has no direct, asynchronous I/O")
    show(f"the stages of {len(times)} of {chosen.runs * RUN_S * PER_S} records", lines(times), as_json=chosen.json)


if __name__ == "__main__":
    main()
