"""Producers, pollers and creators of topics, each a thread with its own connections, with one common history.

`stop` ends and joins the threads, and raises unexpected errors. Values are unique: partition, producer, count.
"""

import contextlib
import itertools
import random
import time
from collections.abc import Iterator, Sequence
from dataclasses import replace

from tests.faults.harness.checkers.history import Final, Operation, Outcome, Send
from tests.faults.harness.clients.client import DoubtfulError, NotSentError
from tests.faults.harness.clients.client_threads import ClientThreads
from tests.faults.harness.cluster import READY_S, Deadline, Node
from tests.waiting import wait_until

PAUSE_S = 0.02
BURST_RECORDS = 500


class Workload(ClientThreads):
    """All clients of a test; `history` grows from several threads (a list append is atomic)."""

    def __init__(self, nodes: Sequence[Node], topic: str, partitions: int, chance: random.Random) -> None:
        super().__init__(chance)
        self.history: list[Operation] = []
        self.acknowledged = 0
        self.think_s = 0.0
        """The pause between two requests of one HTTP producer."""
        self._nodes = tuple(nodes)
        self._topic = topic
        self._partitions = partitions
        self.positions: dict[str, dict[int, int]] = {}
        """The position of each reader in each partition."""
        self._finals: list[Final] = []
        self._under_way: dict[str, Send] = {}
        """Unanswered sends by their first value; the thread that removes one records its outcome."""
        self._probes = itertools.count()

    def start(self, *, producers: int = 3, pollers: int = 1, creators: int = 0) -> None:
        for work, count in ((self._produce, producers), (self._create, creators)):
            self._begin(work, count)
        self._begin_reader(self._poll, pollers)

    def wait_for_readers(self, deadline: Deadline) -> None:
        """Wait until every reader has reached the ends that `read_everything` found (L1)."""
        ends = {final.partition: final.log_start_offset + len(final.records) for final in self._finals}

        def have_read_all() -> bool:
            return all(
                at >= ends.get(f"{self._topic}-{partition}", 0)
                for positions in self.positions.values()
                for partition, at in positions.items()
            )

        deadline.wait_until(lambda: have_read_all() or self._errors, "every reader comes to the end")

    def wait_for_more(self, records: int, timeout_s: float = 30.0) -> None:
        """Wait until so many more records are acknowledged."""
        goal = self.acknowledged + records
        wait_until(lambda: self.acknowledged >= goal or self._errors, f"{goal} acknowledged", timeout_s=timeout_s)

    @contextlib.contextmanager
    def at_full_speed(self) -> Iterator[None]:
        """Let the producers write without pauses, for some hundred records before the block and after it."""
        think_s = self.think_s
        self.think_s = 0.0
        try:
            self.wait_for_more(BURST_RECORDS)
            yield
            self.wait_for_more(BURST_RECORDS)
        finally:
            self.think_s = think_s

    def wait_for_write(self, partition: int, deadline: Deadline) -> None:
        """Wait until a new batch is acknowledged in this partition (L1)."""

        def is_written() -> bool:
            with self._nodes[0].client() as client:
                values = (f"{partition}/probe/{next(self._probes)}",)
                self._send_off(partition, values)
                sent, _ = client.send_batch(self._topic, partition, values)
            self._add([sent])
            return sent.outcome is Outcome.ACKNOWLEDGED

        deadline.wait_until(is_written, f"{self._topic}-{partition} takes a write")

    def read_everything(self, deadline: Deadline | None = None) -> None:
        """Read every partition to its end; one that cannot be read does not stop the others."""
        errors: list[Exception] = []
        self._finals = []
        for partition in range(self._partitions):
            try:
                self._finals.append(self._final(partition, deadline or Deadline(READY_S)))
            except (AssertionError, ValueError) as error:
                errors.append(error)
        self.history += self._finals
        if errors:
            raise errors[0]

    def _final(self, partition: int, deadline: Deadline) -> Final:
        found: list[Final] = []

        def read() -> bool:
            with (
                contextlib.suppress(NotSentError, DoubtfulError),
                self._nodes[partition % len(self._nodes)].client() as client,
            ):
                if client.poll(self._topic, partition, 0) is not None:
                    found.append(client.read_all(self._topic, partition))
            return bool(found)

        # A read that succeeds is never late: how long it takes depends on the log and the machine.
        wait_until(read, f"{self._topic}-{partition} can be read", timeout_s=deadline.within_s - deadline.passed_s)
        return found[0]

    def _produce(self, name: str, chance: random.Random) -> None:
        counter = itertools.count()
        clients = [node.client() for node in self._nodes]
        while not self._stopping.is_set():
            client = chance.choice(clients)
            partitions = chance.sample(range(self._partitions), chance.randint(1, self._partitions))
            wanted = {
                partition: tuple(f"{partition}/{name}/{next(counter)}" for _ in range(chance.randint(1, 20)))
                for partition in partitions
            }
            for partition, values in wanted.items():
                self._send_off(partition, values)
            if len(wanted) == 1:
                partition, values = wanted.popitem()
                sends = [client.send_batch(self._topic, partition, values)[0]]
            else:
                sends = client.send_entries(self._topic, wanted)
            self._note(sends)
            self._stopping.wait(self.think_s)
        for client in clients:
            client.close()

    def _send_off(self, partition: int, values: tuple[str, ...]) -> None:
        """Record a send before it starts, so that it is known even if the client fails."""
        now_s = time.monotonic()
        self._under_way[values[0]] = Send(f"{self._topic}-{partition}", values, now_s, now_s, Outcome.UNKNOWN)

    def _add(self, sends: list[Send]) -> None:
        self.history += (send for send in sends if self._under_way.pop(send.values[0], None) is not None)

    def note_unanswered(self) -> None:
        """Record sends without an answer as unknown, after all clients were stopped."""
        for send in list(self._under_way.values()):
            self._add([replace(send, ended_s=time.monotonic())])

    def _note(self, sends: list[Send]) -> None:
        self._add(sends)
        written = [send for send in sends if send.outcome is Outcome.ACKNOWLEDGED]
        self.acknowledged += sum(len(send.values) for send in written)
        if not written:
            self._stopping.wait(PAUSE_S)

    def _poll(self, name: str, chance: random.Random) -> None:
        positions = self.positions[name] = dict.fromkeys(range(self._partitions), 0)
        clients = [node.client() for node in self._nodes]
        while not self._has_read_all.is_set():
            partition = chance.randrange(self._partitions)
            polled = chance.choice(clients).poll(self._topic, partition, positions[partition], timeout_ms=50)
            if polled is None:
                self._has_read_all.wait(PAUSE_S)
                continue
            self.history.append(replace(polled, process=name))
            if polled.records:
                positions[partition] = polled.records[-1][0] + 1
        for client in clients:
            client.close()

    def _create(self, name: str, chance: random.Random) -> None:
        for number in itertools.count():
            if self._stopping.wait(PAUSE_S * (1 + number / 20)):  # some hundred in minutes, not thousands
                return
            with chance.choice(self._nodes).client(timeout_s=5) as client:
                self.history.append(client.create_topic(f"{name}-{number}", chance.randint(1, 3)))
