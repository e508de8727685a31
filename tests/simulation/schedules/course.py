"""Runs in which clients schedule, replace and cancel records while the cluster fails (D1 to D4).

The clients use a node's `ScheduleClient`, as the HTTP routes do. They lose answers, and their requests may arrive a
second time, late. The appends of coordinators may arrive late too.
"""

import asyncio
import contextlib
import itertools
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from contextvars import Context
from random import Random
from typing import Any, Final
from unittest.mock import patch

from archive.schedules import Schedule, Timing
from broker.errors import OutcomeUnknownError
from broker.replication.replica import Replica
from broker.schedules.calls import AppendDueRecords
from broker.schedules.client import ScheduleClient
from broker.schedules.host import ScheduleHost
from broker.schedules.records import digest_of
from logstore.log_answers import DamagedRangeError
from metadata.image import Topic
from metadata.requests import CreateTopicRequest
from metadata.topic_names import SCHEDULE_SHARDS, SCHEDULES_TOPIC
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.checkers.watch import TOPIC
from tests.simulation.harness.clients.clients import Client
from tests.simulation.harness.course import HEALED_WITHIN_S, Course
from tests.simulation.harness.faults.nemesis import POINTS, Nemesis
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.harness.machines.virtual_loop import MACHINE_EPOCH_MS, current_process
from tests.simulation.schedules.ledger import ROUNDING_MS, Ledger, Version
from tests.simulation.transactions.topics import leader_of
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import Record, iterate_batches

LATER: Final = "later"
"""The topic whose records are judged. `TOPIC` gets schedules too, but it is trimmed and deleted."""
FAULTS_S: Final = 6.0
CLIENTS: Final = 6
IDS: Final = 3
DELAYS_MS: Final = (0, 5, 20, 50, 100, 300, 1_000, 2_500)
PAUSES_S: Final = (0.0, 0.003, 0.02, 0.05, 0.1, 0.3)
ANSWER_S: Final = 0.7
LOST_ANSWERS: Final = 0.05
LATE_SHARE: Final = 0.05
LATE_S: Final = (0.02, 0.3, 1.5)
HEARTBEAT_LAG_MS: Final = 5_000
"""A node with a wrong clock knows the time only from heartbeats, whose answers may be this late."""
SHARES: Final = {**dict.fromkeys(POINTS, 0.05), "syncs": 0.001, "delivers": 0.15, "appends": 0.15}
"""`delivers`: a coordinator sends a batch after its intent. `appends`: a leader appends such a batch."""


def true_ms(cluster: SimulatedCluster) -> int:
    return MACHINE_EPOCH_MS + int(cluster.loop.time() * 1000)


class ScheduleNemesis(Nemesis):
    """Aims at coordinators and at deliveries. Only one machine's clock goes wrong, so the majority's time is true."""

    def __init__(self, cluster: SimulatedCluster, *, without: frozenset[str] = frozenset()) -> None:
        super().__init__(cluster, without=without)
        self._shares = SHARES
        self._directed = self._times.choice((0.03, 0.1, 0.2))
        self._unreliable_id = self._times.choice(cluster.node_ids)
        self._faults |= {
            "kill coordinator": lambda: self._kill_one(self._coordinator(), self.rng.choice([0.01, 1.5])),
            "pause coordinator": lambda: self._pause_one(self._coordinator(), self.rng.choice([1.3, 2.0])),
            "move schedules": lambda: self._move(self.rng.choice([SCHEDULES_TOPIC, LATER])),
            "delete topic": lambda: self._delete_topic(stays=0.3),
            "forget producers": self._forget_producers,
            "clock again": self._jump_clock,
        }

    def _coordinator(self) -> int:
        return leader_of(self.cluster, SCHEDULES_TOPIC, self.rng.randrange(SCHEDULE_SHARDS))

    def _jump_clock(self) -> str:
        error_ms = self.rng.choice([3_600_000, 30 * 86_400_000]) * self.rng.choice([1, 1, -1])
        self.cluster.machines[self._unreliable_id].clock.wall_error_ms = error_ms
        self.cluster.watch.has_clock_jumped = True
        return f"node {self._unreliable_id} by {error_ms} ms"

    def _forget_producers(self) -> str:
        """Let every log of the topic forget its producers from now on, as it does after a day or among too many."""

        def forget() -> None:
            for node_id, process in sorted(self.cluster.processes.items()):
                for replica in () if process.node is None else process.node.replicas():
                    if replica.topic == LATER:
                        self.cluster.act_as(node_id, lambda log=replica.log: log.known_producers().expire(2**62))
            self._later(0.02, forget)

        forget()
        return LATER


class SchedulingClient(Client):
    def __init__(self, cluster: SimulatedCluster, number: int, ledger: Ledger, numbers: Iterator[int]) -> None:
        super().__init__(cluster, number)
        self.is_calm = False
        self._ledger = ledger
        self._numbers = numbers
        self._latest: dict[str, Version | None] = {f"{number}-{index}": None for index in range(IDS)}

    async def work(self) -> None:
        while not self.is_calm:
            schedule_id, chance = self.rng.choice(list(self._latest)), self.rng.random()
            if chance < 0.3:
                await self._cancel(schedule_id)
            elif chance < 0.9:
                await self._store(schedule_id)
            elif (topic := self.cluster.topic) is not None:
                self._schedule_in_passing(topic)
            await asyncio.sleep(self.rng.choice(PAUSES_S))  # sleeps: virtual time
        for schedule_id, version in self._latest.items():
            if version is not None and version.every_ms is not None:
                await self._cancel(schedule_id)

    async def _store(self, schedule_id: str) -> None:
        number, delay_ms, sent_ms = next(self._numbers), self.rng.choice(DELAYS_MS), true_ms(self.cluster)
        every_ms = 1_000 + number if self.rng.random() < 0.2 else None  # a new interval, so that it begins again
        schedules = [self._schedule(schedule_id, b"%d" % number, Timing(delay_ms=delay_ms, every_ms=every_ms))]
        (stored,) = await self._ask(lambda client, topic, request: client.store(topic, schedules, request))
        lag_ms = HEARTBEAT_LAG_MS if self.cluster.watch.has_clock_jumped else ROUNDING_MS
        if not sent_ms - lag_ms <= stored.due_ms - delay_ms <= true_ms(self.cluster) + ROUNDING_MS:
            raise ViolationError("D1", f"a delay of {delay_ms} ms from {sent_ms} is due at {stored.due_ms}")
        self._note(schedule_id, Version(number, stored.due_ms, every_ms), was_pending=stored.is_replacement)

    async def _cancel(self, schedule_id: str) -> None:
        is_cancelled = await self._ask(lambda client, topic, request: client.cancel(topic, schedule_id, request))
        self._note(schedule_id, None, was_pending=is_cancelled)

    def _note(self, schedule_id: str, version: Version | None, *, was_pending: bool) -> None:
        self._ledger.on_answer(self._latest[schedule_id], was_pending=was_pending, now_ms=true_ms(self.cluster))
        self._ledger.versions += [version] if version else []
        self._latest[schedule_id] = version
        self.outcomes["ok"] += 1

    def _schedule(self, schedule_id: str, value: bytes, timing: Timing) -> Schedule:
        key = self.rng.choice([None, b"a", b"b", b"c"])
        return Schedule(schedule_id=schedule_id, due_ms=0, timing=timing, owner=("User:u", "h"), key=key, value=value)

    def _schedule_in_passing(self, topic: Topic) -> None:
        """Schedule a record that names its topic's id, for a topic that may be deleted before the record is due."""
        name = str(next(self._numbers))
        schedules = [self._schedule(name, topic.topic_id.bytes, Timing(delay_ms=self.rng.choice(DELAYS_MS)))]
        self._send(lambda client: client.store(topic, schedules, digest_of(name)), 0.001)

    async def _ask(self, work: Callable[[ScheduleClient, Topic, bytes], Awaitable[Any]]) -> Any:
        """Send a request to one node after another, until one answers."""
        topic, request = self.cluster.watch.image.topic(LATER), digest_of(str(next(self._numbers)))
        while True:
            if not self.is_calm and self.rng.random() < LATE_SHARE:
                self._send(lambda client: work(client, topic, request), self.rng.choice(LATE_S))
            answer = self._send(lambda client: work(client, topic, request), 0.001)
            await asyncio.wait([answer], timeout=ANSWER_S)
            if answer.done() and (self.is_calm or self.rng.random() >= LOST_ANSWERS):
                return answer.result()
            self.outcomes["repeated"] += 1

    def _send(self, work: Callable[[ScheduleClient], Awaitable[Any]], delay_s: float) -> "asyncio.Future[Any]":
        cluster, node_id = self.cluster, self.rng.choice(self.cluster.node_ids)
        answer = cluster.loop.create_future()

        async def handle(host: ScheduleHost) -> None:
            try:
                answer.set_result(await work(host.client))
            except (RefusedError, OutcomeUnknownError):
                return
            except Exception as bug:  # noqa: BLE001 - HTTP would answer 500
                cluster.failed(node_id, bug)

        def arrive() -> None:
            if (process := cluster.processes.get(node_id)) is not None and process.node and process.node.listeners_open:
                host = process.node.coordinators.schedules
                cluster.loop.create_task(handle(host), context=process.os_process.context)

        cluster.loop.call_later(delay_s, arrive, context=Context())
        return answer


class ScheduleCourse(Course):
    def __init__(self, cluster: SimulatedCluster, nemesis: Nemesis) -> None:
        super().__init__(cluster, nemesis)
        cluster.settings += ("replica.fetch.wait.max.ms=500",)  # fewer idle fetches
        self._ledger, numbers = Ledger(self.transactions), itertools.count(1)
        self._clients = [SchedulingClient(cluster, number, self._ledger, numbers) for number in range(CLIENTS)]

    def outcomes(self) -> Counter[str]:
        return sum((client.outcomes for client in self._clients), Counter[str]())

    async def run(self) -> None:
        cluster = self._cluster
        await cluster.begin()
        cluster.ask(
            1, CreateTopicRequest(name=LATER, partitions_count=2, replication_factor=3, configs=cluster.topic_configs)
        )
        await cluster.until(lambda: cluster.watch.image.topic(LATER), "the topic created", 15)
        with self._watching_deliveries():
            working = [client.run(client.work(), "scheduling client") for client in self._clients]
            self._nemesis.begin()
            await cluster.run_for(FAULTS_S)
            self._nemesis.stop()
            for client in self._clients:
                client.is_calm = True
            await self._heal_replicas()
            await self._soon(
                lambda: cluster.is_fully_replicated() and all(one.done() for one in working), "all answers"
            )
            await cluster.run_for(max(LATE_S))
            await cluster.until(self._is_finished, "all schedules ended", HEALED_WITHIN_S, promise="D2")
            await cluster.until(self._is_readable, "all records readable", HEALED_WITHIN_S, promise="L1")
        self._ledger.check(self._records(LATER))
        if foreign := [one for one in self._records(TOPIC) if one.value != cluster.topic.topic_id.bytes]:
            raise ViolationError("S17", f"a new topic has got the schedules of a deleted one: {foreign[0]}")

    @contextlib.contextmanager
    def _watching_deliveries(self) -> Iterator[None]:
        """Note the true time of each append, report the moments of doubt, and let some batches arrive late."""
        cluster, send, append = self._cluster, ScheduleHost.send, Replica.append
        rng = Random(f"{cluster.seed} late batches")

        async def send_late(host: ScheduleHost, broker: Any, call: Any) -> None:
            await asyncio.sleep(rng.choice(LATE_S))  # sleeps: virtual time
            with contextlib.suppress(RefusedError, OutcomeUnknownError):
                await send(host, broker, call)

        async def send_with_faults(host: ScheduleHost, broker: Any, call: Any) -> Any:
            if not isinstance(call, AppendDueRecords) or self._nemesis.is_over:
                return await send(host, broker, call)
            cluster.watch.on_point("delivers", [current_process().address, broker.broker_id])
            if (chance := rng.random()) < LATE_SHARE:
                host._node.tasks.start(send_late(host, broker, call), "late batch")
            else:
                answer = await send(host, broker, call)
                if chance > 2 * LATE_SHARE:
                    return answer
            self.transactions["appends in doubt"] += 1
            raise OutcomeUnknownError(ErrorCode.NETWORK_EXCEPTION, "the connection was lost")

        def note_and_append(replica: Replica, buffer: Any, **options: Any) -> Any:
            for record in next(iterate_batches(buffer)).records():
                self._ledger.appended_ms[record.value, record.timestamp_ms] = true_ms(cluster)
            cluster.watch.on_point("appends", [current_process().address])
            return append(replica, buffer, **options)

        with patch.object(ScheduleHost, "send", send_with_faults), patch.object(Replica, "append", note_and_append):
            yield

    def _is_finished(self) -> bool:
        cluster = self._cluster
        if not cluster.is_settled():
            return False
        shards = [
            one for process in cluster.processes.values() for one in process.node.coordinators.schedules.loaded_shards()
        ]
        are_read = all(self._leader(name, index) for name in (LATER, TOPIC) for index in range(2))
        return are_read and len(shards) == SCHEDULE_SHARDS and not any(shard.core.count for shard in shards)

    def _is_readable(self) -> bool:
        """Whether both topics can be read. The first read of a rotten batch makes an intact replica take over (S18)."""
        with contextlib.suppress(DamagedRangeError):
            if self._is_finished():
                list(itertools.chain(self._records(LATER), self._records(TOPIC)))
                return True
        return False

    def _leader(self, name: str, partition: int) -> Replica | None:
        """Return the partition's leader once it has committed its whole log."""
        node = self._cluster.processes[leader_of(self._cluster, name, partition)].node
        key = self._cluster.watch.image.topic_ids[name], partition
        replica = next((one for one in node.replicas() if one.key == key and one.is_leader), None)
        return replica if replica is not None and replica.high_watermark == replica.log.log_end_offset else None

    def _records(self, name: str) -> Iterator[Record]:
        for partition in range(2):
            log = self._leader(name, partition).log
            offset = log.log_start_offset
            while offset < log.high_watermark:
                piece = log.read(offset, max_bytes=1 << 20, upper_offset=log.high_watermark)
                data, offset = piece.data, piece.next_offset
                yield from (record for batch in iterate_batches(data) for record in batch.records())
