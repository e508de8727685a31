"""Reads logs with markers from the nodes' disks, works out what is committed, and compares the replicas (S6, T3).

Each replica compacts by itself, so those of an internal topic may lack different records. They must agree on the
records that both have, on their end, and on the committed value of each key.
"""

import contextlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import combinations

from tests.faults.harness.checkers.checker import Violation
from tests.faults.harness.checkers.record_batches import CONTROL, TRANSACTIONAL, Batch, Record, parse
from tests.faults.harness.checkers.replica_logs import replica_folders, segments_of, whole_batches
from tests.faults.harness.cluster import Deadline, Node

INTERNAL_TOPICS = ("__transaction_state", "__consumer_offsets")
COMMIT_KEY = b"\0\0\0\1"


@dataclass(slots=True)
class StoredLog:
    """One replica."""

    source: str
    end: int = 0
    entries: dict[int, tuple[int, int, int, Record]] = field(default_factory=dict)
    """By offset, markers too: leader epoch, producer id, producer epoch, record."""
    data: list[Record] = field(default_factory=list)
    committed: list[Record] = field(default_factory=list)
    """In the order of their commits."""
    undecided: dict[int, list[Record]] = field(default_factory=dict)
    """By producer id."""
    markers: int = 0
    damage: list[str] = field(default_factory=list)

    def add(self, batch: Batch) -> None:
        producer_id, epoch, _ = batch.producer
        if batch.base_offset < self.end:
            self.damage.append(f"the batch at {batch.base_offset} follows offset {self.end - 1}")
        self.end = batch.last_offset + 1
        for record in batch.records:
            self.entries[record.offset] = (batch.leader_epoch, producer_id, epoch, record)
            if batch.attributes & CONTROL:
                self.markers += 1
                ended = self.undecided.pop(producer_id, [])
                self.committed += ended if record.key == COMMIT_KEY else []
                continue
            self.data.append(record)
            if batch.attributes & TRANSACTIONAL:
                self.undecided.setdefault(producer_id, []).append(record)
            else:
                self.committed.append(record)

    def values_by_key(self) -> dict[bytes | None, bytes]:
        latest = {record.key: record.value for record in sorted(self.committed, key=lambda record: record.offset)}
        return {key: value for key, value in latest.items() if value is not None}


def read_logs(nodes: Iterable[Node], topic: str, partition: int) -> list[StoredLog]:
    """Read each replica; raises OSError if a file went during the read."""
    logs = []
    for node in nodes:
        for folder in replica_folders(node.directory, topic, partition):
            log = StoredLog(f"replica {node.node_id}")
            logs.append(log)
            for segment in segments_of(folder):
                for batch in whole_batches(segment.content):
                    try:
                        log.add(next(parse(batch)))
                    except (ValueError, IndexError) as error:
                        log.damage.append(f"{segment.name}: {error}")
    return logs


def compare(name: str, logs: list[StoredLog], *, replicas: int) -> Iterator[Violation]:
    """The violations in a partition whose transactions should all have ended."""
    is_compacted = name.startswith(INTERNAL_TOPICS)
    if len(logs) != replicas:
        yield Violation("replica-divergence", name, f"{len(logs)} replicas lie on the nodes' disks")
    for log in logs:
        if log.damage:
            yield Violation("damaged-replica", name, f"{log.source}: {log.damage[0]}")
        elif not is_compacted and len(log.entries) != log.end:
            yield Violation("offset-gap", name, f"{log.source} has {len(log.entries)} of {log.end} offsets")
        for producer_id, records in log.undecided.items():
            what = f"{log.source} has no marker for producer {producer_id} after offset {records[0].offset}"
            yield Violation("hanging-transaction", name, what)
    for one, other in combinations(logs, 2):
        both = f"{one.source} and {other.source}"
        if differing := [at for at, entry in one.entries.items() if other.entries.get(at, entry) != entry]:
            yield Violation("replica-divergence", name, f"{both} differ at offset {differing[0]}")
        elif one.end != other.end:
            yield Violation("replica-divergence", name, f"{both} end at {one.end} and {other.end}")
        elif is_compacted and one.values_by_key() != other.values_by_key():
            yield Violation("replica-divergence", name, f"{both} have different committed values for a key")


def settled_logs(
    nodes: list[Node], topic: str, partition: int, *, replicas: int, deadline: Deadline
) -> tuple[list[StoredLog], list[Violation]]:
    """Read the replicas once they have no violation, or at the deadline: fetches and timeouts may be under way."""
    name = f"{topic}-{partition}"
    logs: list[StoredLog] = []

    def is_clean() -> bool:
        with contextlib.suppress(OSError):
            logs[:] = read_logs(nodes, topic, partition)
        return not any(compare(name, logs, replicas=replicas))

    with contextlib.suppress(AssertionError):
        deadline.wait_until(is_clean, f"the replicas of {name} agree")
    return logs, list(compare(name, logs, replicas=replicas))
