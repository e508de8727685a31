"""A client that writes and trims a topic of its own, and one that asks every node for the oldest records (S36).

The reader uses HTTP and Kafka's Fetch. A trim or a read that fails is left out, because it promises nothing.
"""

import contextlib
import json
import random
import time
from collections import Counter
from collections.abc import Sequence
from datetime import timedelta
from typing import Any

from kio.schema.fetch.v12.request import FetchPartition, FetchRequest, FetchTopic

from tests.faults.harness.checkers.checker import Violation
from tests.faults.harness.checkers.record_batches import parse
from tests.faults.harness.checkers.trimmed_reads import Read, Trim, check_trimmed_reads
from tests.faults.harness.clients.client import TOPICS, DoubtfulError, NotSentError
from tests.faults.harness.clients.client_threads import ClientThreads
from tests.faults.harness.cluster import Node
from tests.faults.transactions.kafka_requests import KafkaRequests

TRIM_PAUSE_S = 0.3
READ_PAUSE_S = 0.1
BATCH = ("first", "second", "third")
"""Two of three trims end inside a batch."""
DESCRIBED_S = 2.0


class Trims(ClientThreads):
    """`start` runs both clients in the background. A fault can instead call `trim` and the reads at chosen moments."""

    partitions = 3

    def __init__(self, nodes: Sequence[Node], source: str, chance: random.Random) -> None:
        super().__init__(chance)
        self.topic = f"{source}-trims"
        self._nodes = {node.node_id: node for node in nodes}
        self._trims: list[Trim] = []
        self._reads: list[Read] = []
        self._starts: dict[int, int] = {}
        """The offset of each partition's last acknowledged trim."""

    @property
    def counts(self) -> Counter[str]:
        return Counter({"trims": len(self._trims), "reads of the oldest record": len(self._reads)})

    def start(self) -> None:
        self._begin(self._write_and_trim, 1)
        self._begin_reader(self._read_oldest, 1)

    def judge(self) -> list[Violation]:
        self.stop()
        return check_trimmed_reads(self._trims, self._reads)

    def _write_and_trim(self, _: str, chance: random.Random) -> None:
        while not self._stopping.wait(TRIM_PAUSE_S):
            partition = chance.randrange(self.partitions)
            state = self.describe(chance.choice([*self._nodes.values()]), partition)
            if state is None or (leader := self._nodes.get(state["leader_id"])) is None:
                continue
            with leader.client() as client:
                sent, _answer = client.send_batch(self.topic, partition, BATCH)
            if sent.offsets:
                self.trim(partition, chance.choice(sent.offsets), state)

    def _read_oldest(self, _: str, chance: random.Random) -> None:
        while not self._has_read_all.wait(READ_PAUSE_S):
            read = chance.choice((self.read_over_http, self.read_over_kafka))
            read(chance.choice([*self._nodes.values()]), chance.randrange(self.partitions))

    def describe(self, node: Node, partition: int) -> dict[str, Any] | None:
        """Return the partition's state as this node knows it, or None if the node does not respond."""
        with contextlib.suppress(AssertionError, NotSentError, DoubtfulError):
            return node.ask(f"{TOPICS}/{self.topic}/partitions/{partition}", timeout_s=DESCRIBED_S)
        return None

    def trim(self, partition: int, before_offset: int, state: dict[str, Any]) -> bool:
        """Trim at the leader that `state` names. Return whether the trim was acknowledged in that leader's epoch.

        Only then does the leader's state show which replicas have missed the trim.
        """
        leader = self._nodes[state["leader_id"]]
        path = f"{TOPICS}/{self.topic}/partitions/{partition}/records:trim"
        try:
            with leader.client() as client:
                answer = client.request("POST", path, json.dumps({"before_offset": before_offset}).encode())
        except (NotSentError, DoubtfulError):
            return False
        acknowledged_s = time.monotonic()
        after = self.describe(leader, partition) if answer.status == 200 else None
        if after is None or after["leader_epoch"] != state["leader_epoch"]:
            return False
        trim = Trim(
            partition=f"{self.topic}-{partition}",
            before_offset=before_offset,
            acknowledged_s=acknowledged_s,
            leader_epoch=after["leader_epoch"],
            in_sync_ids=tuple(after["in_sync_replica_ids"]),
            eligible_ids=tuple(after["eligible_leader_replica_ids"]),
        )
        self._trims.append(trim)
        self._starts[partition] = before_offset
        return True

    def read_over_http(self, node: Node, partition: int) -> bool:
        """Read the partition's oldest record through this node. Return whether a record came."""
        if (state := self.describe(node, partition)) is None:
            return False
        path = f"{TOPICS}/{self.topic}/partitions/{partition}/records?offset=earliest&max_records=1&format=string"
        began_s = time.monotonic()
        try:
            with node.client() as client:
                answer = client.get(path)
        except (NotSentError, DoubtfulError):
            return False
        if answer.status != 200 or not (records := answer.json()["records"]):
            return False
        read = Read(
            partition=f"{self.topic}-{partition}",
            began_s=began_s,
            served_by=int(answer.headers["X-Leader-Id"]),
            leader_epoch=state["leader_epoch"],
            first_offset=records[0]["offset"],
        )
        self._reads.append(read)
        return True

    def read_over_kafka(self, node: Node, partition: int) -> bool:
        """Fetch the last trimmed record from this node or, if it refuses that, the next. Return whether one came."""
        if (state := self.describe(node, partition)) is None:
            return False
        start_offset = self._starts.get(partition, 0)
        began_s = time.monotonic()
        records = self._fetch(node, partition, max(0, start_offset - 1)) or self._fetch(node, partition, start_offset)
        if not records:
            return False
        batch = next(parse(records))
        read = Read(
            partition=f"{self.topic}-{partition}",
            began_s=began_s,
            served_by=node.node_id,
            leader_epoch=state["leader_epoch"],
            first_offset=batch.base_offset,
            batch_last_offset=batch.last_offset,
        )
        self._reads.append(read)
        return True

    def _fetch(self, node: Node, partition: int, offset: int) -> bytes | None:
        wanted = FetchPartition(partition=partition, fetch_offset=offset, partition_max_bytes=2**16)
        request = FetchRequest(
            max_wait=timedelta(0),
            min_bytes=0,
            topics=(FetchTopic(topic=self.topic, partitions=(wanted,)),),
            forgotten_topics_data=(),
        )
        with contextlib.suppress(OSError), contextlib.closing(KafkaRequests([node])) as requests:
            for topic in requests.ask_once(node, request).responses:
                return topic.partitions[0].records
        return None
