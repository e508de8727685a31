"""The part of `groups` about groups of KIP-848, for any server: who gives up what, how long a member waits, and costs.

Members use the project's codec, each on its own connection. Like Kafka's clients they keep the interval of each answer,
and confirm a new assignment at once. They do not fetch.
"""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Any, Final

from scripts.bench.peers.processes import Server
from wire.connection import ClientConnection
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest, TopicPartitions
from wire.messages.create_topics import CreatableTopic, CreateTopicsRequest
from wire.messages.find_coordinator import FindCoordinatorRequest
from wire.schema import Message

TIMEOUT_S: Final = 240.0
JOINING_S: Final = 5.0
"""The members of a group start within this time, so that their heartbeats are spread over an interval."""
RETRIABLE: Final = {
    ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.COORDINATOR_NOT_AVAILABLE,
}  # fmt: skip


class Connection:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._wire = ClientConnection("bench")

    async def ask(self, key: ApiKey, version: int, request: Message) -> Any:
        self._writer.write(b"".join(self._wire.send(key, version, request)[1]))
        while data := await self._reader.read(1 << 20):
            for _, answer in self._wire.receive(data):
                return answer
        raise SystemExit("bench: the broker closed a member's connection")


@contextlib.asynccontextmanager
async def connect(port: int) -> AsyncIterator[Connection]:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    with contextlib.closing(writer):
        yield Connection(reader, writer)


class Member:
    """Of the group that has the name of its topic."""

    def __init__(self, port: int, topic: str, number: int, *, delay_s: float = 0.0) -> None:
        self.partitions: frozenset[int] = frozenset()
        self.epoch = 0
        self.assignor: str | None = None
        self.given_up = 0
        self.beats_s: list[float] = []
        self._port = port
        self._topic = topic
        self._member_id = f"member-{number}"
        self._task = asyncio.ensure_future(self._run(delay_s))

    async def _run(self, delay_s: float) -> None:
        await asyncio.sleep(delay_s)
        assignment: list[TopicPartitions] = []
        owned: list[TopicPartitions] | None = assignment
        async with connect(self._port) as connection:
            while True:
                self.beats_s.append(time.perf_counter())
                answer = await connection.ask(ApiKey.CONSUMER_GROUP_HEARTBEAT, 1, self._heartbeat(owned))
                if answer.error_code in RETRIABLE:
                    await asyncio.sleep(0.1)
                    owned = assignment  # by it the coordinator knows a member that has missed an answer
                    continue
                if answer.error_code:
                    raise SystemExit(f"bench: a heartbeat was refused: {answer.error_message}")
                self.epoch = answer.member_epoch
                owned = answer.assignment and answer.assignment.topic_partitions
                if owned is None:
                    await asyncio.sleep(answer.heartbeat_interval_ms / 1000)
                    continue
                assigned = frozenset(index for topic in owned for index in topic.partitions)
                self.given_up += len(self.partitions - assigned)
                self.partitions = assigned
                assignment = owned

    def _heartbeat(self, owned: list[TopicPartitions] | None) -> ConsumerGroupHeartbeatRequest:
        timeout_ms, names = (-1, None) if self.epoch else (300_000, [self._topic])
        ids = (self._topic, self._member_id, self.epoch)
        return ConsumerGroupHeartbeatRequest(*ids, None, None, timeout_ms, names, None, self.assignor, owned)

    async def leave(self) -> None:
        self._task.cancel()
        async with connect(self._port) as connection:
            request = ConsumerGroupHeartbeatRequest(self._topic, self._member_id, -1)
            await connection.ask(ApiKey.CONSUMER_GROUP_HEARTBEAT, 1, request)


async def create_topic(port: int, topic: str, partitions: int) -> None:
    async with connect(port) as connection:
        await connection.ask(ApiKey.FIND_COORDINATOR, 3, FindCoordinatorRequest(topic))
        request = CreateTopicsRequest([CreatableTopic(topic, partitions, 1)], timeout_ms=120_000)
        (result,) = (await connection.ask(ApiKey.CREATE_TOPICS, 7, request)).topics
    if result.error_code:
        raise SystemExit(f"bench: the topic was refused: {result.error_message}")


async def start_group(port: int, topic: str, *, members: int, partitions: int) -> list[Member]:
    made = [Member(port, topic, number, delay_s=JOINING_S * number / members) for number in range(members)]
    await until_shared(made, partitions)
    return made


async def until(condition: Callable[[], bool], interval_s: float) -> None:
    async with asyncio.timeout(TIMEOUT_S):
        while not condition():  # noqa: ASYNC110 - the interval is the precision
            await asyncio.sleep(interval_s)


async def until_shared(members: Sequence[Member], partitions: int, *, after_epoch: int = 0) -> None:
    """Wait until all members have the same epoch, and each partition has one of them."""

    def is_shared() -> bool:
        epochs = {member.epoch for member in members}
        counts = [len(member.partitions) for member in members]
        is_even = max(counts) - min(counts) <= 1 and sum(counts) == partitions
        return is_even and len(epochs) == 1 and min(epochs) > after_epoch

    await until(is_shared, 0.05)


async def rebalances(server: Server, *, members: int, partitions: int, rounds: int) -> dict[str, float]:
    """Members alternately leave and join; returns the worst of the rounds."""
    await create_topic(server.port, "moving", partitions)
    group = await start_group(server.port, "moving", members=members, partitions=partitions)
    given_up = 0
    waits_s = []
    totals_s = []
    for number in range(members, members + rounds):
        before = sum(member.given_up for member in group[1:])
        epoch = group[0].epoch
        await group.pop(0).leave()
        await until_shared(group, partitions, after_epoch=epoch)
        given_up += sum(member.given_up for member in group) - before
        counts = [member.given_up for member in group]
        began_s = time.perf_counter()
        new = Member(server.port, "moving", number)
        await until(lambda: len(new.partitions) >= partitions // members, 0.005)  # noqa: B023 - it is called here
        ended_s = time.perf_counter()
        givers = [member for member, n in zip(group, counts, strict=True) if member.given_up > n]
        waits_s.append(ended_s - max(next(at_s for at_s in member.beats_s if at_s > began_s) for member in givers))
        totals_s.append(ended_s - began_s)
        group.append(new)
        await until_shared(group, partitions)
    return {"given up": given_up, "after their heartbeat s": max(waits_s), "after joining s": max(totals_s)}


async def idle_percent(server: Server, *, members: int, seconds: float) -> float:
    """The share of a core that the server's process takes while members only send heartbeats."""
    await create_topic(server.port, "idle", 10)
    await start_group(server.port, "idle", members=members, partitions=10)
    await asyncio.sleep(JOINING_S)
    before_s = server.exact_cpu_seconds()
    await asyncio.sleep(seconds)
    return 100 * (server.exact_cpu_seconds() - before_s) / seconds


async def large_assignments(port: int, *, members: int, partitions: int) -> None:
    """All members join, and then ask for the other assignor, so that nearly every partition moves."""
    group = await start_group(port, "large", members=members, partitions=partitions)
    for member in group:
        member.assignor = "range"
    await asyncio.sleep(JOINING_S + 2)
    await until_shared(group, partitions, after_epoch=members)
