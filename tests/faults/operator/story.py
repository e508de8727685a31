"""One bad day of a cluster: writes, copies, an operator's step, the way back, and the checker's findings."""

import contextlib
import itertools
import threading
from collections.abc import Iterable, Iterator
from pathlib import Path

from tests.faults.harness.checkers.checker import Violation
from tests.faults.harness.checkers.history import Outcome
from tests.faults.harness.checkers.record_batches import NO_PRODUCER
from tests.faults.harness.cluster import Cluster, Node
from tests.faults.operator import backups, checker
from tests.faults.operator.advice import Operator
from tests.waiting import wait_until

SETTINGS = ("log.segment.bytes=4096", "log.flush.offset.checkpoint.interval.ms=500")
PARTITIONS = 3
THINK_S = 0.03


class Story:
    """The methods are in the order of their use."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.operator = Operator(cluster)
        self.evidence: checker.Evidence | None = None
        self._topics: list[str] = []
        self._numbers = itertools.count()
        self._acknowledged: set[str] = set()
        self._before: set[str] = set()
        self._left: dict[int, set[str]] = {}

    @property
    def nodes(self) -> list[Node]:
        return list(self.cluster.nodes.values())

    def create(self, topic: str, *, replicas: int) -> None:
        self.cluster.kraft("topic", "create", topic, "-p", str(PARTITIONS), "-r", str(replicas))
        self._topics.append(topic)

    def write(self, batches: int = 3) -> None:
        """Wait until each partition has acknowledged so many batches of new idempotent producers."""
        running = itertools.cycle([node for node in self.nodes if node.is_running()])
        for topic, partition, _ in itertools.product(self._topics, range(PARTITIONS), range(batches)):
            wait_until(
                lambda topic=topic, partition=partition: self._send(next(running), topic, partition, idempotent=True),
                f"{topic}-{partition} takes a write",
            )

    def _send(self, node: Node, topic: str, partition: int, *, idempotent: bool) -> bool:
        values = tuple(f"{topic}-{partition}/{next(self._numbers)}/{'.' * 60}" for _ in range(5))
        with node.client(timeout_s=3) as client:
            if (producer := client.new_producer() if idempotent else NO_PRODUCER) is None:
                return False
            sent, _ = client.send_batch(topic, partition, values, timeout_ms=2000, producer=producer)
        if sent.outcome is Outcome.ACKNOWLEDGED:
            self._acknowledged.update(values)
        return sent.outcome is Outcome.ACKNOWLEDGED

    @contextlib.contextmanager
    def writing(self) -> Iterator[None]:
        """A client writes to all partitions through all nodes meanwhile, whatever they answer."""
        over = threading.Event()

        def write() -> None:
            for route in itertools.cycle(itertools.product(self._topics, range(PARTITIONS), self.nodes)):
                if over.wait(THINK_S):
                    return
                self._send(route[2], *route[:2], idempotent=False)

        thread = threading.Thread(target=write)
        thread.start()
        try:
            yield
        finally:
            over.set()
            thread.join()

    def copy(self, nodes: Iterable[Node], name: str = "backup") -> dict[int, Path]:
        return {node.node_id: backups.copy(node, self.cluster.directory / name / str(node.node_id)) for node in nodes}

    def start(self, *nodes: Node) -> None:
        """Start these nodes, by default all that are down, and wait until the cluster is well."""
        for node in nodes or [node for node in self.nodes if not node.is_running()]:
            node.start()
        self.operator.bring_up()

    def note_step(self) -> None:
        """Read the disks as the operator's step has left them; no client writes now."""
        self._before, self._acknowledged = self._acknowledged, set()
        self._left = {node.node_id: checker.records_in([node.directory / "data"]) for node in self.nodes}

    def judge(self, *, must_serve_all: bool = False) -> list[Violation]:
        """Write to the well cluster, restart it, since a start may delete folders too, and run the checker."""
        meanwhile, self._acknowledged = self._acknowledged, set()
        with self.nodes[0].client() as client:
            self._topics = [topic for topic in self._topics if topic in client.topics()]
        self.write(1)
        steps = self.operator.steps.total()
        backups.stop(*self.nodes)
        self.start()
        assert self.operator.steps.total() == steps, f"a plain restart needed the operator: {self.operator.steps}"
        self.evidence = checker.Evidence(
            before=self._before,
            meanwhile=meanwhile,
            after=self._acknowledged,
            left=self._left,
            served=checker.served_records(self.cluster),
            listed={node.node_id: checker.listed_records(node) for node in self.nodes},
            must_serve_all=must_serve_all,
        )
        return [*checker.check(self.evidence), *checker.crashes(self.nodes)]
