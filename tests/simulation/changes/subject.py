"""One topic of a simulated cluster, with its queue, group, schedule or transaction, as an operator's script sees it.

`Subject.prepare` brings it into a starting state, each method of `Changes` is one administrative change, and `observe`
returns what clients see. Requests go over HTTP, and are retried while the cluster is unavailable.
"""

import asyncio
import json
from typing import Any, Final

import aiohttp

from broker.producer import Producer
from broker.transactions.calls import AddPartitions, EndTransaction, InitProducer
from broker.transactions.transaction import TransactionPartition
from tests.simulation.everything.cluster import WholeCluster
from tests.simulation.harness.machines.process import http_port_of
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import build_batch

TOPIC: Final = "/topics/t"
QUEUE: Final = "/share-groups/q"
GROUP: Final = "/consumer-groups/g"
LETTERS: Final = "/topics/dlq.q"
TIERED: Final = {"remote.storage.enable": "true"}
COMPACTED: Final = {"cleanup.policy": "compact,delete"}
SETTINGS: Final = {
    "compacted": COMPACTED,
    "tiered": TIERED,
    "tiered-compacted": TIERED | COMPACTED,
    "tiered-single": TIERED,
    "tiered-open": TIERED,
    "freed": TIERED,
    "mirror": {"mirror.source": "elsewhere"},
}
"""The topic's settings in each starting state that has any."""
QUEUE_COUNTS: Final = ("lag", "delayed_count", "dying_count", "dead_count", "dropped_count", "expired_count")
RETRY_S: Final = 30
WORKERS_GONE_S: Final = 31


def text(data: str) -> dict[str, str]:
    return {"type": "STRING", "data": data}


def named(settings: dict[str, str]) -> list[dict[str, str]]:
    return [{"name": name, "value": value} for name, value in settings.items()]


class Subject:
    """`replica_ids` are the topic's first leader, and two followers."""

    def __init__(self, cluster: WholeCluster, start: str, replica_ids: tuple[int, int, int]) -> None:
        self.cluster = cluster
        self.start = start
        self.has_queue = start.endswith(("queue", "working"))
        self.leader_id, self.follower_id, self.other_id = replica_ids
        self.session = aiohttp.ClientSession(connector=aiohttp.TCPConnector())
        self.held: list[str] = []
        """The receipt of the job that a worker has."""
        self.producer = Producer(-1, -1)

    async def ask(self, method: str, path: str, body: object = None) -> tuple[int, Any]:
        deadline_s = self.cluster.loop.time() + RETRY_S
        while True:
            url = f"http://127.0.0.1:{http_port_of(max(self.cluster.nodes()))}/v3/clusters/-{path}"
            try:
                async with self.session.request(method, url, json=body) as response:
                    status = response.status
                    document = json.loads(await response.read() or "null")
            except aiohttp.ClientError as error:
                status = 503
                document = {"message": str(error)}
            self.cluster.check()  # also updates the image
            if status < 500 and status != 429:
                return status, document
            assert self.cluster.loop.time() < deadline_s, (method, path, status, document)
            await asyncio.sleep(0.05)  # sleeps: virtual time

    async def must(self, method: str, path: str, body: object = None) -> Any:
        status, document = await self.ask(method, path, body)
        assert status < 300, (method, path, status, document)
        return document

    # ---- steps that the starting states and the changes share

    async def create(self) -> tuple[int, Any]:
        replica_ids = [self.leader_id] if "single" in self.start else [self.leader_id, self.follower_id, self.other_id]
        topic = {
            "topic_name": "t",
            "replicas_assignments": [{"partition_id": 0, "broker_ids": replica_ids}],
            "configs": named({"retention.ms": "-1", **SETTINGS.get(self.start, {})}),
        }
        return await self.ask("POST", "/topics", topic)

    async def configure(self, settings: dict[str, str], owner: str = TOPIC) -> tuple[int, Any]:
        return await self.ask("POST", f"{owner}/configs:alter", {"data": named(settings)})

    async def write(self, value: str = "new", partition: int = 0) -> tuple[int, Any]:
        """Write one record at the expected offset, so that a retry after an unknown outcome can't double it."""
        path = f"{TOPIC}/partitions/{partition}/records"
        end_offset = (await self.must("GET", f"{path}?offset=latest"))["high_watermark"]
        record = {"key": text(value), "value": text(value)}
        status, document = await self.ask("POST", f"{path}?expected_offset={end_offset}", record)
        return 200 if status == 412 else status, document

    async def acquire(self, count: int, wait_ms: int) -> list[dict[str, Any]]:
        wanted = {"topics": ["t"], "max_records": count, "timeout": wait_ms, "lock_ms": 900_000}
        _, document = await self.ask("POST", f"{QUEUE}/records:acquire?format=string", wanted)
        return document.get("records", [])

    async def acknowledge(self, **verdicts: object) -> tuple[int, Any]:
        return await self.ask("POST", f"{QUEUE}/records:acknowledge", verdicts)

    async def seek(self, group: str, **where: object) -> tuple[int, Any]:
        return await self.ask("POST", f"{group}/offsets:reset", {"topics": ["t"], **where})

    async def schedule(self, value: str, delay_s: int) -> tuple[int, Any]:
        return await self.ask("POST", f"{TOPIC}/schedules", {"id": "s", "value": text(value), "delay_s": delay_s})

    async def elect(self, node_id: int, *topics: str) -> bool:
        """Ask for this leader in all partitions of the topics, and return whether it leads them."""
        image = self.cluster.watch.image
        known = [topic for topic in map(image.topic, topics) if topic is not None]
        partitions = [
            {"topic_name": topic.name, "partition_id": index}
            for topic in known
            for index, state in enumerate(topic.partitions)
            if node_id in state.replicas and state.leader != node_id
        ]
        if partitions:
            election = {"election": "DESIGNATED", "partitions": partitions, "leader_id": node_id}
            await self.ask("POST", "/partitions:elect-leaders", election)
        return not partitions

    async def tell_coordinator(self, call: Any) -> Any:
        """Send a producer's request, and return the response or the final refusal."""
        deadline_s = self.cluster.loop.time() + RETRY_S
        final_codes = ErrorCode.PRODUCER_FENCED, ErrorCode.INVALID_TXN_STATE

        async def tell(node: Any) -> Any:
            await node.transactions.make_topic()
            return await node.transactions.call_coordinator("x", call)

        while True:
            node_id, node = max(self.cluster.nodes().items())
            context = self.cluster.processes[node_id].os_process.context
            (outcome,) = await asyncio.gather(
                self.cluster.loop.create_task(tell(node), context=context), return_exceptions=True
            )
            if not isinstance(outcome, Exception) or getattr(outcome, "code", None) in final_codes:
                return outcome
            assert self.cluster.loop.time() < deadline_s, outcome
            await asyncio.sleep(0.05)  # sleeps: virtual time

    # ---- the starting states

    async def prepare(self) -> None:
        """Write the offsets 0 to 5, unless the topic is a mirror."""
        assert (await self.create())[0] == 201
        if self.start == "mirror":
            return
        for offset in range(3):
            await self.write(f"r{offset}")
        if self.start == "freed":
            await self.free()
            await self.configure({"local.retention.ms": "-2"})
        if self.start.endswith("open"):
            await self._begin_transaction()
        else:
            for offset in range(3, 6):
                await self.write(f"r{offset}")
        if self.has_queue:
            await self._work()
        elif self.start == "group":
            await self.seek(GROUP, offset=2)
        elif self.start == "schedule":
            await self.schedule("old", 9_000)
        if "remote.storage.enable" in SETTINGS.get(self.start, {}):
            await self.must("POST", "/remote-storage/checkpoints")

    async def free(self) -> None:
        """Have the topic's stable records leave the disks, so that readers get them from remote storage."""
        await self.configure(TIERED | {"cleanup.policy": "delete", "remote.log.copy.disable": "false"})
        await self.configure({"local.retention.ms": "1"})
        await self.must("POST", "/remote-storage/checkpoints")
        await self.cluster.run_for(4.0)

    async def _work(self) -> None:
        """Job 0 is finished, job 1 is a dead letter, and job 2 is delayed. In `working`, a worker has job 3.

        In the `faultless` states, job 1 is finished too.
        """
        receipts: list[str] = []
        while len(receipts) < (4 if self.start.endswith("working") else 3):
            receipts += [job["receipt"] for job in await self.acquire(1, 5_000)]
        finished_count = 2 if self.start.startswith("faultless") else 1
        await self.acknowledge(
            accept=receipts[:finished_count],
            reject=receipts[finished_count:2],
            release=receipts[2:3],
            delay_ms=3_000_000,
        )
        self.held = receipts[3:]
        if self.held:
            await self.acknowledge(renew=self.held)
        else:
            await self.cluster.run_for(WORKERS_GONE_S)

    async def _begin_transaction(self) -> None:
        """Leave the offsets 3 to 5 in an open transaction."""
        self.producer = (await self.tell_coordinator(InitProducer("x", 900_000, None))).producer
        partition = TransactionPartition("t", 0, self.cluster.watch.image.topic_ids["t"])
        await self.tell_coordinator(AddPartitions("x", self.producer, (partition,)))
        replica = self.cluster.nodes()[self.leader_id].replica(partition.topic_id, 0)
        context = self.cluster.processes[self.leader_id].os_process.context
        for sequence in range(3):
            value = f"t{3 + sequence}".encode()
            batch = build_batch(
                [(value, value, (), self.cluster.machines[1].clock.wall_ms())],
                producer_id=self.producer.producer_id,
                producer_epoch=self.producer.epoch,
                base_sequence=sequence,
                is_transactional=True,
            )
            appending = replica.append(batch, acks=-1, timeout_ms=5_000, in_transaction=True)
            await self.cluster.loop.create_task(appending, context=context)

    async def commit(self) -> tuple[int, Any]:
        ending = EndTransaction(transactional_id="x", producer=self.producer, commits=True, raises_epoch=False)
        outcome = await self.tell_coordinator(ending)
        return 409 if isinstance(outcome, RefusedError) else 200, None

    # ---- what clients see

    async def records(self, topic: str = TOPIC) -> list[Any]:
        """Return the start and the records of each partition. A repeated marker may move the end, so it is left out."""
        found: list[Any] = []
        _, description = await self.ask("GET", topic)
        for index in range(description.get("partitions_count", 0)):
            path = f"{topic}/partitions/{index}/records?format=string&offset="
            page = await self.must("GET", f"{path}earliest")
            values = {"start": page["log_start_offset"]}
            while page["records"]:
                values |= {record["offset"]: (record["value"] or {}).get("data") for record in page["records"]}
                page = await self.must("GET", f"{path}{page['next_offset']}")
            found.append(values)
        return found

    async def observe(self) -> dict[str, Any]:
        state: dict[str, Any] = {"records": await self.records()}
        status, configs = await self.ask("GET", f"{TOPIC}/configs")
        if status == 200:
            state["settings"] = {row["name"]: row["value"] for row in configs["data"] if not row["is_default"]}
            partition = await self.must("GET", f"{TOPIC}/partitions/0")
            state["replicas"] = [len(partition[key]) for key in ("replica_ids", "in_sync_replica_ids")]
        if self.has_queue:
            _, queue = await self.ask("GET", QUEUE)
            state["queue"] = {name: queue.get(name) for name in (*QUEUE_COUNTS, "is_paused")}
            # A new leader may write a letter twice.
            letters = await self.records(LETTERS)
            state["letters"] = sorted({value for part in letters for key, value in part.items() if key != "start"})
        elif self.start == "group":
            _, offsets = await self.ask("GET", f"{GROUP}/offsets")
            state["offsets"] = [(row["partition_id"], row["offset"]) for row in offsets.get("data", ())]
        elif self.start == "schedule":
            _, schedule = await self.ask("GET", f"{TOPIC}/schedules/s")
            state["schedule"] = schedule.get("value")
        return state

    async def drain(self) -> list[str]:
        """Return the jobs that a worker gets."""
        values: list[str] = []
        while jobs := await self.acquire(100, 2_500):
            values += [job["value"]["data"] for job in jobs]
            await self.acknowledge(accept=[job["receipt"] for job in jobs])
        return sorted(values)
