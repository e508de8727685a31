"""A queue on real nodes, as HTTP workers and operators use it."""

import asyncio
import itertools

from structlog.testing import capture_logs

from broker.replication.replica import ACKS_ALL
from cli.main import run
from tests.api.http.harness.real_groups import C
from tests.waiting import until
from wire.markers import Marker
from wire.record_batch import Compression, build_batch

_numbers = itertools.count()
_producer_ids = itertools.count(1000)


class HttpQueue:
    """A topic and a share group of one name, which no other test of the cluster has."""

    def __init__(self, api):
        self.api = api
        self.name = f"q{next(_numbers)}"
        self.path = f"{C}/share-groups/{self.name}"

    async def create(self, *values, partitions=1, replicas=1, topic=None, **settings):
        """In the names of settings an underscore stands for a dot; `topic` has those of the topic."""
        self.topic = await self.api.cluster.create(self.name, partitions, replicas, **topic or {})
        await self.configure(**settings)
        if values:
            await self.produce(*values)
        return self

    async def configure(self, **settings):
        changes = [{"name": name.replace("_", "."), "value": str(value)} for name, value in settings.items()]
        if changes:
            answer = await self.api("POST", f"{C}/groups/{self.name}/configs:alter", json={"data": changes})
            assert answer.status == 204, answer
            nodes = self.api.cluster.running_nodes
            await until(lambda: len({node.image.applied_index for node in nodes}) == 1)

    async def produce(self, *values, partition=0):
        await self.api.produce(self.name, partition, *values)

    async def produce_keyed(self, *values, compression=Compression.NONE):
        """Write one batch to partition 0. A value's first letter is its key, and `-` stands for no key."""
        records = [(None if value[0] == "-" else value[0].encode(), value.encode(), (), 1) for value in values]
        replica = self.api.cluster.leader(self.topic).node.replica(self.topic.topic_id, 0)
        await replica.append(build_batch(records, compression=compression), acks=ACKS_ALL, timeout_ms=60_000)

    def at_leader(self):
        return self.api.cluster.leader(self.topic).node.shares.leader.queue(self.name, (self.topic.topic_id, 0))

    async def job(self, offset):
        answer = await self.api("GET", f"{self.path}/jobs", params={"partition": 0, "offset": offset}, node=2)
        assert answer.status == 200, answer
        return answer.body["jobs"][0]

    async def ask(self, max_records=10, *, node=1, headers=None, **fields):
        body = {"topics": [self.name], "max_records": max_records, **fields}
        return await self.api("POST", f"{self.path}/records:acquire", json=body, node=node, headers=headers)

    async def acquire(self, max_records=10, **fields):
        answer = await self.ask(max_records, **fields)
        assert answer.status == 200, answer
        return answer.body["records"]

    async def acknowledge(self, verdict, records, *, node=1, **fields):
        """The error code for each record."""
        receipts = [record["receipt"] for record in records]
        body = {verdict: receipts, **fields}
        answer = await self.api("POST", f"{self.path}/records:acknowledge", json=body, node=node)
        assert answer.status == 207, answer
        codes = {one["receipt"]: one["error_code"] for one in answer.body["successes"] + answer.body["failures"]}
        return [codes[receipt] for receipt in receipts]

    async def described(self, node=1, **expected):
        """The group, once it has these values."""
        async with asyncio.timeout(60):
            while True:
                answer = await self.api("GET", self.path, node=node)
                if answer.status == 200 and expected == {name: answer.body[name] for name in expected}:
                    return answer.body
                await asyncio.sleep(0.02)

    async def dead_letters(self):
        return (await self.api.fetch(f"dlq.{self.name}")).body["records"]


async def run_command(api, capfd, *arguments):
    """Run `kraft` against these nodes. Return its exit code, and its output with single spaces."""
    server = f"127.0.0.1:{api.cluster.nodes[0].http.port}"
    with capture_logs():  # of the nodes, which would mix with the command's output
        capfd.readouterr()
        code = await asyncio.to_thread(run, [*map(str, arguments), "-b", server])
        return code, " ".join("".join(capfd.readouterr()).split())


def values(records):
    return [record["value"]["data"] for record in records]


def deliveries(records):
    return [(record["value"]["data"], record["delivery_count"]) for record in records]


async def write_transaction(queue, count, *, commits):
    replica = queue.api.cluster.leader(queue.topic).node.replica(queue.topic.topic_id, 0)
    producer_id = next(_producer_ids)
    stamp = {"producer_id": producer_id, "producer_epoch": 0, "base_sequence": 0, "is_transactional": True}
    replica.append_now(build_batch([(b"key", b"t", (), 1)] * count, **stamp), acks=ACKS_ALL, in_transaction=True)
    offset = replica.append_marker(Marker(producer_id, 0, commits, 0)).last_offset
    await until(lambda: replica.log.last_stable_offset > offset)


async def retry(queue, *offsets, node=2, **body):
    if offsets:
        body["letters"] = [{"offset": offset} for offset in offsets]
    answer = await queue.api("POST", f"{queue.path}/dead-letters:retry", json=body, node=node)
    assert answer.status == 200, answer
    return answer.body


def outcome(answer):
    """The cleared count, the first four words of each kept letter's problem, and the letters that still count."""
    kept = {letter["offset"]: " ".join(letter["problem"].split()[:4]).strip(":,") for letter in answer["kept"]}
    return answer["cleared_count"], kept, answer["dead_count"]
