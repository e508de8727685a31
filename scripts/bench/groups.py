"""Consumer groups over the Kafka listener: the cost of a heartbeat, and the time between two generations.

Requests: pipelined heartbeats and empty fetches; CPU is the user and system time of the server's loop, which is the
process's first thread. Connections: the node's memory for 1,000 idle ones. Generations: members use the project's
codec, each on its own connection, send heartbeats and rejoin when the coordinator asks for it; the time counts from the
cause (a member joins, leaves or loses its connection) until every member has its assignment of the new generation. The
members share the machine with the node. Groups of KIP-848 are measured beside Kafka with its defaults, if it is there.
"""

import argparse
import asyncio
import contextlib
import mmap
import random
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final
from uuid import UUID

from broker.groups.assigning.assignors import ASSIGNORS
from broker.groups.assigning.subscriptions import TopicSize
from scripts.bench import consumer_protocol
from scripts.bench.bounds import probe
from scripts.bench.kafka import cpu_s, create
from scripts.bench.kafka_producer import KafkaConnection, Leaders
from scripts.bench.nodes import Node, cluster
from scripts.bench.peers import kafka_servers
from scripts.bench.peers.processes import AbsentError, Server
from scripts.bench.replication import kafka_port
from scripts.bench.report import bound, parser, show
from wire.connection import ClientConnection
from wire.errors import ErrorCode
from wire.messages import API, ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from wire.messages.find_coordinator import FindCoordinatorRequest
from wire.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from wire.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse
from wire.messages.leave_group import LeaveGroupRequest, MemberIdentity
from wire.messages.offset_fetch import OffsetFetchRequest, OffsetFetchResponse
from wire.messages.sync_group import SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse
from wire.schema import Message

TOPIC: Final = "read"
LARGE_PARTITIONS: Final = 10_000
PIPELINED: Final = 64
CPU_US_MAX: Final = 40.0
IDLE_CONNECTIONS: Final = 1000
IDLE_MIB_MAX: Final = 60.0
SUBSCRIBED: Final = b"\0\0\0\0\0\1\0\4read\xff\xff\xff\xff"
ASSIGNED: Final = b"\0\0\0\0\0\1\0\4read\0\0\0\1\0\0\0\0\xff\xff\xff\xff"
SETTINGS: Final = ("group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1")
TIMEOUT_S: Final = 120.0
REBALANCE_TIMEOUT_MS: Final = 60_000


def newest(key: ApiKey) -> int:
    return API[key].versions.stop - 1


class Member:
    """A group member that does not fetch."""

    def __init__(self, group_id: str, port: int, *, session_timeout_ms: int, heartbeat_s: float) -> None:
        self.generation = -1
        self.member_id = ""
        self._group_id = group_id
        self._port = port
        self._session_timeout_ms = session_timeout_ms
        self._heartbeat_s = heartbeat_s
        self._wire = ClientConnection("bench")
        self._task: asyncio.Task[None] | None = None
        self._reader: asyncio.StreamReader
        self._writer: asyncio.StreamWriter

    async def start(self) -> None:
        self._reader, self._writer = await asyncio.open_connection("127.0.0.1", self._port)
        self._task = asyncio.ensure_future(self._run())

    async def leave(self) -> None:
        """Leave the group, as a consumer does when it is closed."""
        await self.die(close=False)
        request = LeaveGroupRequest(group_id=self._group_id, members=[MemberIdentity(self.member_id)])
        self._writer.write(b"".join(self._wire.send(ApiKey.LEAVE_GROUP, newest(ApiKey.LEAVE_GROUP), request)[1]))
        await self._writer.drain()

    async def die(self, *, close: bool = True) -> None:
        """Stop without leaving the group."""
        assert self._task is not None, "not started"
        self._task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self._task
        if close:
            self._writer.transport.abort()

    async def ask(self, key: ApiKey, request: Message) -> Message:
        self._writer.write(b"".join(self._wire.send(key, newest(key), request)[1]))
        while True:
            data = await self._reader.read(1 << 20)
            if not data:
                raise SystemExit("bench: the broker closed a member's connection")
            for _, answer in self._wire.receive(data):
                return answer

    async def _run(self) -> None:
        while True:
            await self._join()
            error = ErrorCode.NONE
            while error == ErrorCode.NONE:
                await asyncio.sleep(self._heartbeat_s)
                beat = HeartbeatRequest(self._group_id, self.generation, self.member_id)
                answer = await self.ask(ApiKey.HEARTBEAT, beat)
                assert isinstance(answer, HeartbeatResponse), answer
                error = ErrorCode(answer.error_code)
            if error != ErrorCode.REBALANCE_IN_PROGRESS:
                raise SystemExit(f"bench: a heartbeat was refused: {error.name}")

    async def _join(self) -> None:
        """Join, and return with an assignment."""
        while True:
            joined = await self.ask(
                ApiKey.JOIN_GROUP,
                JoinGroupRequest(
                    self._group_id, self._session_timeout_ms, REBALANCE_TIMEOUT_MS, self.member_id, None, "consumer",
                    [JoinGroupRequestProtocol("range", SUBSCRIBED)],
                ),
            )  # fmt: skip
            assert isinstance(joined, JoinGroupResponse), joined
            self.member_id = joined.member_id
            if joined.error_code == ErrorCode.MEMBER_ID_REQUIRED:
                continue
            if joined.error_code:
                raise SystemExit(f"bench: a join was refused: {ErrorCode(joined.error_code).name}")
            shares = [SyncGroupRequestAssignment(member.member_id, ASSIGNED) for member in joined.members]
            synced = await self.ask(
                ApiKey.SYNC_GROUP,
                SyncGroupRequest(
                    self._group_id, joined.generation_id, self.member_id, None, "consumer", "range", shares
                ),
            )
            assert isinstance(synced, SyncGroupResponse), synced
            if not synced.error_code:
                self.generation = joined.generation_id
                return
            if synced.error_code != ErrorCode.REBALANCE_IN_PROGRESS:
                raise SystemExit(f"bench: a sync was refused: {ErrorCode(synced.error_code).name}")


async def until_settled(members: Sequence[Member], after: int) -> None:
    """Wait until every member has an assignment of the same generation after `after`."""

    def is_settled() -> bool:
        generations = {member.generation for member in members}
        return len(generations) == 1 and min(generations) > after

    async with asyncio.timeout(TIMEOUT_S):
        while not is_settled():  # noqa: ASYNC110 - the interval is the precision
            await asyncio.sleep(0.002)


async def generations(port: int, *, members: int, session_s: float, heartbeat_s: float) -> dict[str, float]:
    """Seconds without an assignment, by the cause of the new generation."""
    made = [
        Member(f"of-{members}", port, session_timeout_ms=int(1000 * session_s), heartbeat_s=heartbeat_s)
        for _ in range(members + 1)
    ]
    newcomer = made[0]
    old = made[1:]
    for some in range(0, members, 100):
        await asyncio.gather(*(member.start() for member in old[some : some + 100]))
    await until_settled(old, -1)
    found = {}

    async def measure(cause: str, act: Callable[[], object], left: list[Member]) -> None:
        before = left[-1].generation
        began_s = time.perf_counter()
        await act()  # type: ignore[misc]  # a coroutine function
        await until_settled(left, before)
        found[cause] = time.perf_counter() - began_s

    await measure("one joins", newcomer.start, made)
    await measure("one leaves", newcomer.leave, old)
    await measure("one is cut off", old[0].die, old[1:])
    await asyncio.gather(*(member.die() for member in old[1:]))
    return found


def prepare(node: Node) -> None:
    """Create the topic, and wait until the coordinator is ready."""
    create(node, TOPIC, partitions=1)
    with KafkaConnection("127.0.0.1", kafka_port(node.directory)) as connection:
        deadline_s = time.monotonic() + TIMEOUT_S
        while time.monotonic() < deadline_s:
            connection.ask(ApiKey.FIND_COORDINATOR, 6, FindCoordinatorRequest(coordinator_keys=["any"]))
            answer = connection.ask(ApiKey.OFFSET_FETCH, 7, OffsetFetchRequest("any", None))
            assert isinstance(answer, OffsetFetchResponse), answer
            if not answer.error_code:
                return
            time.sleep(0.05)
    raise SystemExit("bench: the coordinator did not get ready")


def pipelined(node: Node, name: str, key: ApiKey, request: Message, *, seconds: float) -> dict[str, object]:
    """The CPU time of one request, with `PIPELINED` requests in flight."""
    with KafkaConnection("127.0.0.1", kafka_port(node.directory)) as connection:
        wire = ClientConnection("bench")
        count = 0
        began_s = time.perf_counter()
        before_s = cpu_s(node.pid)
        while time.perf_counter() - began_s < seconds:
            sent = b"".join(b"".join(wire.send(key, newest(key), request)[1]) for _ in range(PIPELINED))
            connection.socket.sendall(sent)
            answered = 0
            while answered < PIPELINED:
                for _, answer in wire.receive(connection.socket.recv(1 << 16)):
                    assert isinstance(answer, HeartbeatResponse | FetchResponse), answer
                    assert not answer.error_code, answer
                    answered += 1
            count += PIPELINED
        cpu_us = 1e6 * (cpu_s(node.pid) - before_s) / count
        per_s = count / (time.perf_counter() - began_s)
    return {"request": name, "cpu_us": cpu_us, "per_s": round(per_s), "bound": bound(cpu_us, at_most=CPU_US_MAX)}


async def one_heartbeat(node: Node) -> HeartbeatRequest:
    """A heartbeat of a member that stays in its group during the bench."""
    member = Member("beats", kafka_port(node.directory), session_timeout_ms=300_000, heartbeat_s=3600)
    await member.start()
    await until_settled([member], -1)
    return HeartbeatRequest("beats", member.generation, member.member_id)


def measure_requests(node: Node, *, seconds: float) -> list[dict[str, object]]:
    leaders = Leaders(("127.0.0.1", kafka_port(node.directory)), TOPIC)
    nothing = FetchRequest(topics=[FetchTopic("", leaders.topic_id, [FetchPartition(0, partition_max_bytes=1 << 20)])])
    return [
        pipelined(node, "heartbeat", ApiKey.HEARTBEAT, asyncio.run(one_heartbeat(node)), seconds=seconds),
        pipelined(node, "fetch that finds nothing", ApiKey.FETCH, nothing, seconds=seconds),
    ]


def measure_connections(node: Node) -> dict[str, object]:
    with contextlib.ExitStack() as stack:
        before_bytes = node.rss_bytes()
        for _ in range(IDLE_CONNECTIONS):
            stack.enter_context(KafkaConnection("127.0.0.1", kafka_port(node.directory)))
        stack.enter_context(KafkaConnection("127.0.0.1", kafka_port(node.directory))).ask(
            ApiKey.FIND_COORDINATOR, 6, FindCoordinatorRequest(coordinator_keys=["any"])
        )
        more_mib = (node.rss_bytes() - before_bytes) / 2**20
    return {
        "connections": IDLE_CONNECTIONS,
        "MiB more": more_mib,
        "bound": bound(more_mib, at_most=IDLE_MIB_MAX),
    }


def measure_generations(node: Node, members: int, *, session_s: float, heartbeat_s: float) -> list[dict[str, object]]:
    found = asyncio.run(
        generations(kafka_port(node.directory), members=members, session_s=session_s, heartbeat_s=heartbeat_s)
    )
    is_large = members > 100
    limits = {
        "one joins": 5.0,
        "one leaves": 5.0 if is_large else 1.0,
        "one is cut off": session_s + (5.0 if is_large else 1.0),
    }
    return [
        {
            "members": members,
            "session s": session_s,
            "heartbeat every s": heartbeat_s,
            "cause": cause,
            "seconds": seconds,
            "bound": bound(seconds, at_most=limits[cause]),
        }
        for cause, seconds in found.items()
    ]


def measure_consumer_protocol(server: Server, *, members: int) -> dict[str, float]:
    found = asyncio.run(consumer_protocol.rebalances(server, members=100, partitions=300, rounds=3))
    return found | {"idle": asyncio.run(consumer_protocol.idle_percent(server, members=members, seconds=20))}


def measure_longest_iteration(directory: str | None, *, members: int) -> dict[str, float]:
    """The longest callback and iteration of a node's loop while it assigns 10,000 partitions, in ms of CPU time."""
    with cluster(directory=directory, settings=SETTINGS) as made:
        made.stop()
        (path := made.directory / "node-1" / "probe").write_bytes(bytes(probe.FIGURES_BYTES))
        with path.open("r+b") as file:
            figures = memoryview(mmap.mmap(file.fileno(), 0)).cast("d")
        figures[probe.CALLBACK] = -1.0
        made.start_node_alone(script=Path(probe.__file__))
        port = kafka_port(made.nodes[0].directory)
        asyncio.run(consumer_protocol.create_topic(port, "large", LARGE_PARTITIONS))
        while not 0 < figures[probe.WAITS_SINCE] < time.monotonic() - 0.1:  # until it has opened all logs
            time.sleep(0.01)
        figures[probe.ITERATION] = figures[probe.CALLBACK] = 0.0
        asyncio.run(consumer_protocol.large_assignments(port, members=members, partitions=LARGE_PARTITIONS))
        return {"callback": 1000 * figures[probe.CALLBACK], "turn": 1000 * figures[probe.ITERATION]}


def measure_different_subscriptions(*, members: int) -> float:
    """The ms of CPU time of the slower assignor, if each member has its own half of 1,000 topics."""
    rng = random.Random(1)  # noqa: S311 - no secret
    topics = {f"t{n:04}": TopicSize(UUID(int=n), LARGE_PARTITIONS // 1000) for n in range(1000)}
    subscriptions = {f"m{n}": frozenset(rng.sample(list(topics), len(topics) // 2)) for n in range(members)}
    times_s = []
    for assign in ASSIGNORS.values():
        before_s = time.process_time()
        assign(subscriptions, topics, {})
        times_s.append(time.process_time() - before_s)
    return 1000 * max(times_s)


def compare_consumer_protocol(directory: str | None, *, members: int, alone: bool) -> list[dict[str, object]]:
    theirs: dict[str, float] = {}
    with tempfile.TemporaryDirectory(prefix="kraft-bench-", dir=directory) as folder:
        with kafka_servers.kraft(Path(folder), nodes=1) as server:
            ours = measure_consumer_protocol(server, members=members)
        try:
            if not alone:
                with kafka_servers.kafka(Path(folder), nodes=1) as server:
                    theirs = measure_consumer_protocol(server, members=members)
        except AbsentError as absent:
            print(f"Kafka is absent. Get it {absent}", file=sys.stderr)
    ours |= measure_longest_iteration(directory, members=members)
    ours["different"] = measure_different_subscriptions(members=members)
    rows = {
        "given up": ("100 members, 300 partitions: given up by others when one leaves", 0),
        "after their heartbeat s": ("a new member has its share, s after the others' next heartbeat", 1.5),
        "after joining s": ("the same, s after it has joined", None),
        "idle": (f"{members:,} members that send heartbeats, % of a core", 5),
        "callback": (f"{LARGE_PARTITIONS:,} partitions for {members:,} members: longest callback, ms", 100),
        "turn": ("the same, longest turn with all heartbeats that have come meanwhile, ms", 100),
        "different": ("the assignor alone, if each member has its own 500 of 1,000 topics, ms", 100),
    }
    return [
        {
            "": text,
            "Kraft": ours[key],
            "Kafka": theirs.get(key),
            "bound": None if most is None else bound(ours[key], at_most=most),
        }
        for key, (text, most) in rows.items()
    ]


def measure_classic(chosen: argparse.Namespace) -> None:
    with cluster(directory=chosen.directory, settings=SETTINGS) as made:
        (node,) = made.nodes
        prepare(node)
        show("Requests, pipelined", measure_requests(node, seconds=chosen.seconds), as_json=chosen.json)
        show("Idle connections", [measure_connections(node)], as_json=chosen.json)
        rows = measure_generations(node, 10, session_s=6.0, heartbeat_s=0.3)
        rows += measure_generations(node, chosen.members, session_s=10.0, heartbeat_s=1.0)
        show("From the cause until all members have an assignment", rows, as_json=chosen.json)


def main() -> None:
    options = parser(__doc__ or "")
    options.add_argument("--seconds", type=float, default=3.0, help="of each kind of request (default: 3)")
    options.add_argument("--members", type=int, default=1000, help="of the large group (default: 1000)")
    options.add_argument("--only", choices=("classic", "consumer"), help="one protocol of groups")
    options.add_argument("--alone", action="store_true", help="without Kafka")
    chosen = options.parse_args()
    if chosen.only != "consumer":
        measure_classic(chosen)
    if chosen.only != "classic":
        rows = compare_consumer_protocol(chosen.directory, members=chosen.members, alone=chosen.alone)
        show("Groups of KIP-848", rows, as_json=chosen.json)


if __name__ == "__main__":
    main()
