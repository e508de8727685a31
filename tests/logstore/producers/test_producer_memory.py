"""A retry within ten minutes is never written twice, and a later one only after the directory has warned (S13)."""

import struct
import tracemalloc
from random import Random

import pytest
from crc32c import crc32c

from logstore import producer_expiry
from logstore.log_config import LogConfig
from logstore.producer_expiry import YOUNG_MS
from logstore.producers import log_producers, producer_table
from logstore.producers.producer_entry import ProducedBatch
from logstore.producers.producer_state import ProducerState
from tests.logstore.harness import transaction_harness
from tests.logstore.harness.idempotent_writes import DAY_MS, code_of, idempotent, send, snapshots
from tests.logstore.harness.owner import Owner
from tests.logstore.harness.simulated_storage import SimulatedStorage
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import check_batches, stamp

ENTRY_BYTES = producer_table.OVERHEAD_BYTES + 47
"""The size of a producer with one batch."""
MINUTE_MS = 60_000


class Directory:
    """A log directory with a budget of so many producers of one batch, and a clock that the test moves."""

    def __init__(self, producers, config=None):
        self.storage, self.budget_bytes, self.config = SimulatedStorage(), producers * ENTRY_BYTES, config
        self.restart()

    def restart(self):
        self.storage.kill()
        self.owner = Owner(self.storage).open(self.config)
        self.expiry = self.owner.directory.producer_expiry
        self.expiry.configure(expiration_ms=DAY_MS, budget_bytes=self.budget_bytes)
        self.logs = [self.owner.log(partition, self.config) for partition in range(3)]
        self.now_ms = 0
        self.tick(0)

    def tick(self, passed_ms):
        self.now_ms += passed_ms
        self.owner.directory.tick(self.now_ms)
        while self.expiry.has_work:
            self.expiry.step()

    def wait(self, minutes):
        for _ in range(minutes):
            self.tick(MINUTE_MS)

    def write(self, partition, producer_ids):
        for producer_id in producer_ids:
            send(self.logs[partition], idempotent(0, producer_id=producer_id))

    def copy(self, partition, producer_ids, *, is_behind=True, is_in_sync=True):
        log, buffer = self.logs[partition], bytearray()
        for offset, producer_id in enumerate(producer_ids, log.log_end_offset):
            batch = idempotent(0, producer_id=producer_id)
            stamp(batch, 0, base_offset=offset, leader_epoch=1)
            buffer += batch
        high_watermark = 2**40 if is_behind else log.log_end_offset
        log.append_replicated(buffer, now_ms=0, leader_high_watermark=high_watermark, is_in_sync=is_in_sync)

    def checkpoint(self):
        self.owner.settle()
        self.owner.directory.checkpoint()
        self.owner.settle()

    def known(self, partition):
        return list(self.logs[partition].known_producers().entries)


def test_the_longest_idle_producers_of_the_whole_directory_go_first_and_that_is_reported():
    directory = Directory(10)
    for producer_id in range(9, -1, -1):
        directory.write(producer_id % 2, [producer_id])
        directory.wait(1)
    directory.wait(10)
    assert directory.expiry.early_eviction_ms is None
    directory.write(2, range(20, 24))
    directory.tick(1000)
    assert [directory.known(partition) for partition in range(3)] == [[4, 2, 0], [5, 3, 1], [20, 21, 22, 23]]
    assert (directory.expiry.size_bytes, directory.expiry.early_eviction_ms) == (
        10 * ENTRY_BYTES,
        17 * MINUTE_MS + 1000,
    )
    directory.tick(DAY_MS - 18 * MINUTE_MS)
    assert directory.expiry.early_eviction_ms is not None, "a retry of producer 6 would still be written twice"
    directory.wait(1)
    assert directory.expiry.early_eviction_ms is None


def test_idle_producers_shrink_before_any_is_forgotten_and_their_retries_are_still_not_written():
    directory = Directory(5)
    log = directory.logs[0]
    for sequence in range(5):
        for producer_id in range(5):
            send(log, idempotent(sequence, producer_id=producer_id))
    directory.wait(10)
    assert send(log, idempotent(0, producer_id=0)).is_duplicate
    directory.wait(1)
    assert (directory.expiry.size_bytes, directory.expiry.early_eviction_ms) == (5 * ENTRY_BYTES, None)
    assert code_of(log, idempotent(0, producer_id=0)) == ErrorCode.DUPLICATE_SEQUENCE_NUMBER
    assert tuple(send(log, idempotent(sequence, producer_id=0)).base_offset for sequence in (4, 5)) == (20, 25)


def test_at_twice_the_budget_only_new_producers_of_clients_are_refused_until_others_are_idle():
    directory = Directory(5)
    log = directory.logs[0]
    directory.write(0, range(5))
    directory.copy(1, range(5), is_behind=False)
    with pytest.raises(RefusedError, match=r"raise log\.dir\.producer\.memory\.bytes") as refusal:
        directory.write(0, [5])
    assert (refusal.value.code, log.log_end_offset) == (ErrorCode.NOT_ENOUGH_REPLICAS, 5)
    assert code_of(directory.logs[2], idempotent(0, producer_id=0)) == ErrorCode.NOT_ENOUGH_REPLICAS
    assert send(log, idempotent(0, producer_id=0)).is_duplicate
    send(log, idempotent(1, producer_id=0))
    directory.copy(1, [6], is_behind=False)
    transaction_harness.end(log, 7, commits=True)
    own = idempotent(0, producer_id=8)
    log.append(own, check_batches(own, max_batch_bytes=999), leader_epoch=1, now_ms=0, admits_any_producer=True)
    directory.wait(10)
    assert code_of(log, idempotent(0, producer_id=5)) == ErrorCode.NOT_ENOUGH_REPLICAS
    directory.wait(1)
    directory.write(0, [5])


def test_a_write_after_a_long_pause_of_the_process_is_young_for_ten_minutes():
    directory = Directory(1)
    directory.write(0, [1, 2])  # after the pause, but before the next tick
    directory.tick(2 * YOUNG_MS)
    directory.wait(9)
    assert directory.known(0) == [1, 2]
    directory.wait(1)
    assert directory.known(0) == [2]


def test_a_producer_with_an_open_transaction_is_neither_shrunk_nor_forgotten():
    directory = Directory(2)
    log = directory.logs[0]
    for sequence in range(3):
        transaction_harness.send(log, 1, b"a", sequence=sequence)
    directory.write(0, [2, 3])
    for _ in ("young", "loaded"):
        directory.wait(30)
        assert (directory.known(0), directory.logs[0].known_producers().entries[1].batch_count) == ([1], 3)
        directory.restart()


@pytest.mark.parametrize("source", ["snapshot", "replay", "behind", "out of sync", "mirror"])
def test_producers_of_unknown_age_refuse_nobody_stay_ten_minutes_and_then_go_by_last_offset(source):
    directory = Directory(100, LogConfig(mirror_source="other") if source == "mirror" else None)
    producer_ids = [*range(19, 0, -1), 19]
    directory.copy(0, producer_ids, is_behind=source == "behind", is_in_sync=source != "out of sync")
    if source == "snapshot":
        directory.logs[0].producers.take_snapshot(directory.logs[0].segments, 20)
        directory.checkpoint()
    if source in ("snapshot", "replay"):
        directory.restart()
    directory.expiry.configure(expiration_ms=DAY_MS, budget_bytes=5 * ENTRY_BYTES + 32)
    assert len(directory.known(0)) == 19
    directory.write(1, [50, 51])
    directory.wait(10)
    assert len(directory.known(0)) == 19
    directory.wait(1)
    assert (directory.known(0), directory.known(1)) == ([2, 1, 19], [50, 51])


def test_producers_of_unknown_age_go_before_those_that_are_known_to_be_idle_for_longer():
    directory = Directory(4)
    directory.write(0, [1, 2])
    directory.wait(30)
    directory.copy(1, [3, 4])
    directory.wait(11)
    directory.write(2, [5])
    directory.wait(1)
    assert (directory.known(0), directory.known(1)) == ([1, 2], [4])


def test_a_snapshot_in_the_order_of_ids_as_earlier_releases_wrote_it_is_loaded_in_the_order_of_offsets():
    checked = struct.pack(">qI", -1, 3)
    for producer_id, offset in ((1, 9), (2, 3), (3, 5)):
        checked += struct.pack(">qhiBiiqqq", producer_id, 0, 1, 1, 0, 0, offset, offset, 0)
    state = ProducerState.parse(struct.pack(">hI", 1001, crc32c(checked)) + checked, now_ms=0)
    assert list(state.entries) == [2, 3, 1]


def test_a_log_refuses_more_young_producers_than_a_restart_or_a_new_replica_would_keep(monkeypatch):
    monkeypatch.setattr(log_producers, "YOUNG_MAX", 10)
    monkeypatch.setattr(producer_table, "PRODUCERS_MAX", 20)
    directory = Directory(1000)
    directory.copy(0, range(100, 200))
    directory.tick(1000)
    assert (directory.known(0)[-20:], directory.expiry.early_eviction_ms) == (list(range(180, 200)), 1000)
    for first in (0, 10):
        directory.write(0, range(first, first + 10))
        assert code_of(directory.logs[0], idempotent(0, producer_id=99)) == ErrorCode.NOT_ENOUGH_REPLICAS
        directory.write(1, [first])
        directory.restart()
    assert directory.known(0)[-20:] == list(range(20))
    assert len(directory.known(0)) <= 21
    directory.copy(2, range(50), is_behind=False)
    assert len(directory.known(2)) == 50, "a follower forgets no young producer"


def test_a_node_that_copies_many_logs_limits_their_old_producers_and_reports_that(monkeypatch):
    monkeypatch.setattr(producer_expiry, "LOADED_KEPT", 30)
    directory = Directory(100)
    for partition, count in enumerate((400, 200, 40)):
        directory.copy(partition, range(count))
    directory.tick(1000)
    counts = [len(directory.known(partition)) for partition in range(3)]
    assert 120 <= counts[0] <= 135
    assert 120 <= counts[1] <= 135
    assert counts[2] == 40
    assert (directory.known(0)[-1], directory.expiry.early_eviction_ms) == (399, 1000)
    directory.expiry.configure(expiration_ms=DAY_MS, budget_bytes=1)
    directory.tick(1000)
    assert [len(directory.known(partition)) for partition in range(3)] == [30, 30, 30]


@pytest.mark.sampled(2)
@pytest.mark.parametrize("seed", range(5))
def test_no_history_writes_a_retry_twice_within_ten_minutes_or_later_without_a_report(seed):
    random, directory = Random(seed), Directory(8)
    written, sequences, clock_ms, was_reported, seen = {}, {}, 0, False, set()
    for _ in range(600):
        partition, producer_id = key = random.randrange(3), random.randrange(25)
        log, choice = directory.logs[partition], random.random()
        if choice < 0.01:
            directory.checkpoint()
            directory.restart()
        elif choice < 0.2:
            directory.wait(1)
            clock_ms += MINUTE_MS
            was_reported |= directory.expiry.early_eviction_ms is not None
        elif choice < 0.6 and key in written:
            if not is_written(log, sequences[key] - 1, producer_id, seen):
                continue
            assert was_reported
            assert clock_ms - written[key] >= YOUNG_MS
            written[key] = clock_ms
            seen.add("twice")
        elif is_written(log, sequences.get(key, 0), producer_id, seen):
            written[key], sequences[key] = clock_ms, sequences.get(key, 0) + 1
        table = log.known_producers().entries
        assert sum(len(one) + producer_table.OVERHEAD_BYTES for one in table.packed.values()) == table.size_bytes
    assert seen == {"twice", ErrorCode.NOT_ENOUGH_REPLICAS}


def is_written(log, sequence, producer_id, refusals):
    try:
        return not send(log, idempotent(sequence, producer_id=producer_id)).is_duplicate
    except RefusedError as refusal:
        refusals.add(refusal.code)
        return False


# ---- costs


def fill(state, count, *, batches=1):
    for producer_id in range(2**40, 2**40 + count):
        for sequence in range(batches):
            state.learn(producer_id, 0, ProducedBatch(sequence, sequence, 0, 0, 0), now_ms=0, is_young=True)


@pytest.mark.ci
def test_shrinking_and_forgetting_happen_in_small_steps_and_free_the_memory_that_is_counted():
    directory = Directory(100)
    state = directory.logs[0].known_producers()
    tracemalloc.start()
    try:
        fill(state, 8000, batches=2)
        assert 0.7 < tracemalloc.get_traced_memory()[0] / state.entries.size_bytes < 1.2
        directory.wait(10)
        directory.owner.directory.tick(11 * MINUTE_MS)
        steps = 1
        while directory.expiry.has_work:
            directory.expiry.step()
            steps += 1
        directory.tick(MINUTE_MS + 1000)
        assert tracemalloc.get_traced_memory()[0] < 2 * directory.budget_bytes
    finally:
        tracemalloc.stop()
    assert len(state.entries) == 100
    assert steps >= 3 * 8000 // (2 * producer_expiry.STEP_ENTRIES)


@pytest.mark.ci
def test_few_new_batches_do_not_cost_a_snapshot_of_a_large_state():
    directory = Directory(10**6)
    log = directory.logs[0]
    directory.copy(0, range(3200))
    directory.checkpoint()
    for count, expected in ((99, [3200]), (10, [3200, 3309])):
        directory.copy(0, range(count))
        log.producers.take_snapshot_if_new(log.segments, log.log_end_offset, batches_min=1)
        directory.checkpoint()
        assert snapshots(directory.storage) == expected
