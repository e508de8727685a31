"""An application that uses every data path of the Python client, and compares the answers with what has happened.

It uses only the public client, so that an earlier release can run it too: `python -P ledger.py SERVERS NAME`.
"""

import itertools
import sys
import threading
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterable
from typing import Any

from kraft_log import Client, KraftError, Message

PARTITIONS = 3
TIMEOUT_S = 120.0
FULL_DISK = 507


class Ledger:
    """Each record is a unique number. `kraft` is the client under test, and `direct` uses no proxy."""

    def __init__(self, kraft: Any, direct: Client, name: str) -> None:
        self._kraft, self._direct, self._name = kraft, direct, name
        self._numbers = itertools.count()
        self._written: dict[int, int | None] = {}
        """The acknowledged records, each with the offset in its receipt, if it has one."""
        self._scheduled: set[int] = set()
        self._not_cancelled: set[int] = set()
        self._due: set[int] = set()
        """The records that the consumer has gone past."""
        self._consumed: set[int] = set()
        self._worked: set[int] = set()
        self._read: list[int] = []

    def run(self, waves: Iterable[object]) -> dict[str, object]:
        """Write and consume for each item of `waves`, whose generator may kill nodes. Return the violations by name."""
        self._direct.create_topic(self._name, partitions=PARTITIONS)
        # The jobs of a lost answer come again when their locks end.
        settings = {"share.record.lock.duration.ms": 2000, "share.retry.delays.ms": 1, "share.delivery.count.limit": 10}
        changes = [{"name": name, "value": str(value)} for name, value in settings.items()]
        self._direct.api.update_group_config_batch(f"{self._name}-queue", {"data": changes})
        try:
            with self._kraft.consume(self._name, group=self._name) as consumer:
                for _ in waves:
                    self._write()
                    self._catch_up(consumer)
            _repeat(lambda: time.sleep(0.05), until=self._has_delivered)  # sleeps: nothing announces a delivery
            self._work()
            self._read = [int(record.text) for record in self._kraft.read(self._name)]
        except (KraftError, TimeoutError):
            return {"stopped": traceback.format_exc()}
        return self._judge()

    def _send_to_each_partition(self) -> None:
        for number in itertools.islice(self._numbers, PARTITIONS):
            try:
                receipt = self._kraft.send(self._name, str(number), partition=number % PARTITIONS)
                self._written[number] = receipt.offset if receipt.offset >= 0 else None
            except KraftError as error:
                if error.status != FULL_DISK:  # that refusal is final, although a hidden copy was written (S15)
                    raise

    def _send_to_all_partitions(self) -> None:
        """Write a run, whose batches share a request."""
        numbers = list(itertools.islice(self._numbers, PARTITIONS))
        try:
            self._kraft.send_many(self._name, [Message(str(one), partition=one % PARTITIONS) for one in numbers])
        except KraftError as error:
            if error.status != FULL_DISK:
                raise
            numbers = [numbers[at] for at in (*range(error.progress.written_count), *error.progress.also_written)]
        self._written |= dict.fromkeys(numbers)

    def _write(self) -> None:
        self._send_to_all_partitions()
        self._send_to_each_partition()
        *together, soon, never = itertools.islice(self._numbers, 4)
        with self._kraft.atomic() as batch:
            for number in together:
                batch.send(self._name, str(number), partition=number % PARTITIONS)
        self._written |= dict.fromkeys(together)
        self._kraft.schedule(self._name, str(soon), partition=soon % PARTITIONS, delay_s=0)
        self._scheduled.add(soon)
        self._kraft.schedule(self._name, str(never), id=f"never-{never}", delay_s=3600)
        if not self._kraft.cancel_schedule(self._name, f"never-{never}"):
            self._not_cancelled.add(never)
        self._send_to_all_partitions()
        self._send_to_each_partition()

    def _catch_up(self, consumer: Any) -> None:
        """Consume up to the last acknowledged record of each partition, or beyond it if it is skipped or lost."""
        goals = {number % PARTITIONS: number for number in self._written}

        def poll() -> None:
            if (record := consumer.poll(1)) is None:
                self._send_to_each_partition()
                return
            self._consumed.add(number := int(record.text))
            if number >= goals.get(record.partition, 0):
                goals.pop(record.partition, None)

        self._due = set(self._written)
        _repeat(poll, until=lambda: not goals)
        consumer.commit()

    def _has_delivered(self) -> bool:
        return all(one.id.startswith("never-") for one in self._direct.schedules(self._name))

    def _work(self) -> None:
        stop = threading.Event()
        timer = threading.Timer(TIMEOUT_S, stop.set)
        timer.start()
        try:
            options = {"group": f"{self._name}-queue", "concurrency": 8, "drain": True, "stop": stop}
            self._kraft.work(self._name, lambda job: self._worked.add(int(job.text)), **options)
        finally:
            timer.cancel()

    def _judge(self) -> dict[str, object]:
        stored = [(int(record.text), record.offset) for record in self._direct.read(self._name)]
        counts, offsets = Counter(number for number, _ in stored), dict(stored)
        promised = self._written.keys() | self._scheduled
        found = {
            "lost": promised - offsets.keys(),
            "written twice": [number for number, count in counts.items() if count > 1],
            "false receipt": [number for number, at in self._written.items() if at not in (None, offsets.get(number))],
            "skipped": (self._due & offsets.keys()) - self._consumed,
            "never run": (promised & offsets.keys()) - self._worked,
            "misread": [number for number in promised if self._read.count(number) != counts[number]],
            "false cancel": [*self._not_cancelled, *(one.id for one in self._direct.schedules(self._name))],
        }
        return {name: numbers for name, numbers in found.items() if numbers}


def _repeat(step: Callable[[], None], *, until: Callable[[], bool]) -> None:
    deadline_s = time.monotonic() + TIMEOUT_S
    while not until():
        if time.monotonic() > deadline_s:
            raise TimeoutError(f"no end of {step.__qualname__}")
        step()


if __name__ == "__main__":
    with Client(sys.argv[1], timeout_s=TIMEOUT_S) as client:
        sys.exit(Ledger(client, client, sys.argv[2]).run(range(2)) or None)
