"""A seeded mix of queues, failing jobs, schedules, compacted topics and transactions, which fills small disks."""

import contextlib
import itertools
import time
from random import Random

from kraft_log import KraftError, Message, OutcomeUnknown, Reject, Unavailable
from kraft_log.tasks import Queue
from tests.full_disks.harness.small_disks import MIB, RESERVED_MIB

KEYS_MAX = 8
FAILING_BYTES_MAX = 2 * MIB
"""Dead letters stay for good, so more of them could fill the disk by themselves."""


class Mix:
    """What one seed writes, and what has become of it. Its methods block."""

    def __init__(self, seed):
        self.random = random = Random(seed)
        size_mib = RESERVED_MIB + random.randint(12, 24)
        self.sizes_mib = random.choice(
            [
                [size_mib],
                [size_mib],
                [size_mib] * 3,
                [size_mib, size_mib + random.choice([0, 8, 40]), size_mib + random.choice([8, 40])],
            ]
        )
        self.queue_names = ["mails", "reports"][: random.randint(1, 2)]
        self.partitions_count = random.randint(1, 2)
        self.children_max = random.choice([0, 0, 1, 2])
        self.failing_share = random.choice([0, 0.05, 0.3])
        self.writers = random.sample(["enqueue", "delay", "compact", "commit"], random.randint(1, 4))
        self.repeats = random.random() < 0.5
        self.open_transaction = random.choice([None, "commit", "abort"])
        self.queues = {}
        self.expected = set()
        """The jobs that must succeed, with their children."""
        self.failing = set()
        """The jobs that must become dead letters."""
        self.succeeded = set()
        self.prices = {}
        """The values that each key of the compacted topic may have. It has several after an unknown outcome."""
        self._steps = {}
        self._senders = {}
        self._numbers = itertools.count()
        self._failing_bytes = 0

    def __str__(self):
        names = ("sizes_mib", "queue_names", "writers", "children_max", "failing_share", "repeats", "open_transaction")
        return ", ".join(f"{name}={getattr(self, name)}" for name in names)

    @property
    def may_get_stuck(self):
        """Whether jobs send jobs, or too few replicas may have space. No rule helps then."""
        return self.children_max > 0 or len(set(self.sizes_mib)) > 1

    def declare(self, client, brief_client):
        """Create the queues. Their periodic tasks are left to the workers, which start on the full disks.

        The writers use `brief_client`, because a refused schedule or transaction takes a client's whole timeout.
        """
        self._client = brief_client
        for name in self.queue_names:
            options = {"partitions": self.partitions_count, "retry_delays_s": [0], "delete_finished": True}
            queue = self.queues[name] = Queue(name, client=client, **options)
            self._steps[name] = queue.task(name="step")(self._task_of(name))
            self._senders[name] = Queue(name, client=brief_client).task(name="step")(self._task_of(name))
            queue.declare()
            queue.task(name="nightly", cron="0 3 1 1 *", timezone="UTC")(lambda: None)
            if self.repeats:
                client.schedule(name, self._steps[name].message("tick", "x" * 20_000, 0), id="tick", every_s=1)

    def _task_of(self, queue_name):
        def step(name: str, padding: str, children_count: int):
            if name.startswith("rejected"):
                raise Reject("not an address")
            if name.startswith("failing"):
                raise ValueError("a bug")
            for child in range(children_count):
                self._steps[queue_name].enqueue(f"{name}.{child}", padding, 0)
            self.succeeded.add(name)

        return step

    def fill(self, is_short):
        """Write large records until each writer is refused, and then small ones into the space that is left."""
        assert self._write(200_000, 600, is_short), f"never refused: {self}"
        self._write(20_000, 15, is_short)
        self._write(500, 15, is_short)

    def _write(self, size_bytes, count_max, is_short):
        """Let random writers write until all are refused, and return whether any was."""
        writers = list(self.writers)
        for _ in range(count_max):
            if not writers:
                break
            writer = self.random.choice(writers)
            try:
                getattr(self, f"_{writer}")("x" * size_bytes)
            except (Unavailable, OutcomeUnknown):
                writers.remove(writer)
            if is_short():
                time.sleep(0.01)  # sleeps: the nodes must be able to measure before the last space is gone
        return writers != self.writers

    def stop_new_work(self):
        for name in self.queue_names if self.repeats else ():
            while True:
                with contextlib.suppress(KraftError):
                    self._client.cancel_schedule(name, "tick")
                    break

    def _store_job(self, padding, store):
        kind = "job"
        if self.random.random() < self.failing_share and self._failing_bytes < FAILING_BYTES_MAX:
            kind = self.random.choice(["rejected", "failing"])
            self._failing_bytes += len(padding)
        name = f"{kind}{next(self._numbers)}"
        children_count = self.random.randint(0, self.children_max)
        store(self._senders[self.random.choice(self.queue_names)], (name, padding, children_count))
        if kind == "job":
            self.expected |= {name, *(f"{name}.{child}" for child in range(children_count))}
        else:
            self.failing.add(name)

    def _enqueue(self, padding):
        self._store_job(padding, lambda step, arguments: step.enqueue(*arguments))

    def _delay(self, padding):
        delay_s = self.random.uniform(2, 8)
        self._store_job(padding, lambda step, arguments: step.using(delay_s=delay_s).enqueue(*arguments))

    def _store_price(self, padding, store):
        key = str(self.random.randrange(KEYS_MAX))
        number = next(self._numbers)
        try:
            store(Message(f"{number} {padding}", key))
        except OutcomeUnknown:
            self.prices.setdefault(key, {None}).add(number)
            raise
        self.prices[key] = {number}

    def _compact(self, padding):
        self._store_price(padding, lambda price: self._client.send("prices", price))

    def _commit(self, padding):
        """Write a job and a price in one transaction."""

        def commit(step, arguments, price):
            with self._client.atomic() as batch:
                batch.send(step.topic, step.message(*arguments))
                batch.send("prices", price)

        self._store_price(padding, lambda price: self._store_job(padding, lambda *job: commit(*job, price)))
