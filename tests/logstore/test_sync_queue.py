"""Small syncs go to the system's queue together, and are as safe there as in a thread (S2, S19)."""

import errno
import random

import pytest

from logstore.log.log_state import SMALL_SYNC_BYTES_MAX
from logstore.log_config import LogConfig
from tests.logstore.harness.owner import Owner, append
from tests.logstore.harness.simulated_storage import SimulatedStorage


class ManualQueue:
    """Runs each sync when the test says so."""

    def __init__(self, storage, slots=4):
        self.storage, self.slots = storage, slots
        self.running, self.results, self.submissions = [], [], []
        self.accepts = slots

    def free_slots(self):
        return self.slots - len(self.running) - len(self.results)

    def begin(self, handles):
        assert 0 < len(handles) <= self.free_slots()
        accepted = handles[: self.accepts]
        self.running += accepted
        self.submissions.append(len(accepted))
        return len(accepted)

    def run(self, at=0, error_number=0):
        handle = self.running.pop(at)
        if not error_number:
            self.storage.fdatasync(handle)
        self.results.append((handle, error_number))

    def end(self, at=0, error_number=0):
        self.run(at, error_number)
        self.on_results()

    def take_results(self, *, waits):
        if waits and not self.results:
            self.run()
        results, self.results = self.results, []
        return results


def written_logs(count, config=None, **options):
    """Return a queue, its owner, and logs that have a synced record."""
    queue = ManualQueue(SimulatedStorage())
    owner = Owner(queue.storage, queue=queue, **options).open()
    logs = [owner.log(partition, config) for partition in range(count)]
    for log in logs:
        append(log, [b"first"])
    owner.settle()
    assert queue.submissions == [], "before the first tick, recovery may run in another thread"
    owner.flusher.tick(0)
    return queue, owner, logs


def test_s2_the_syncs_of_a_round_begin_together_and_each_counts_when_it_has_ended():
    queue, owner, logs = written_logs(6)
    for log in logs:
        append(log, [b"x"])
    owner.end_iteration()
    assert (len(queue.running), len(owner.jobs)) == (4, 0)
    assert len(queue.submissions) <= 2
    assert owner.flusher.unfinished_ms() is not None
    append(logs[2], [b"during the sync"])
    queue.end(2)
    assert [log.durable_end_offset for log in logs] == [1, 1, 2, 1, 1, 1]
    owner.flusher.drain()
    assert [log.durable_end_offset for log in logs] == [2, 2, 3, 2, 2, 2]
    assert owner.flusher.unfinished_ms() is None


@pytest.mark.parametrize("kind", ["many bytes", "a new segment", "a new proof"])
def test_a_sync_that_is_more_than_a_few_bytes_of_one_file_runs_in_a_thread(kind):
    queue, owner, (log,) = written_logs(1)
    if kind == "a new segment":
        log.roll()
    elif kind == "a new proof":
        log.disk.proof.open()
        log.disk.proof.write(b"newer")
    append(log, [bytes(SMALL_SYNC_BYTES_MAX if kind == "many bytes" else 1)])
    owner.settle()
    assert (queue.submissions, log.durable_end_offset) == ([], 2)


def test_s19_after_a_failed_sync_no_other_one_counts():
    queue, owner, logs = written_logs(6)
    for log in logs:
        append(log, [b"x"])
    owner.end_iteration()
    queue.end(1, errno.EIO)
    owner.flusher.drain()
    assert [error.errno for error in owner.failures] == [errno.EIO]
    assert [log.durable_end_offset for log in logs] == [1] * 6
    logs[5].sync_again()
    owner.flusher.drain()
    assert sum(queue.submissions) == 4, "a disk that has failed gets no more syncs"


def test_what_the_queue_refuses_runs_in_threads_until_the_next_tick():
    queue, owner, logs = written_logs(6)
    queue.accepts = 0
    for end_offset in (2, 3):
        for log in logs:
            append(log, [b"x"])
        owner.settle()
        assert [log.durable_end_offset for log in logs] == [end_offset] * 6
    assert queue.submissions == [0]
    queue.accepts = 4
    owner.flusher.tick(1000)
    append(logs[0], [b"x"])
    owner.settle()
    assert len(queue.running) == 1


@pytest.mark.sampled(4)
@pytest.mark.parametrize("seed", range(20))
def test_s2_a_power_failure_takes_nothing_that_counted_as_durable(seed):
    """With rolls, truncations, refusals, and fewer descriptors than logs."""
    chance = random.Random(seed)
    queue, owner, logs = written_logs(6, LogConfig(segment_bytes=1000), open_files_max=3)
    for step in range(150):
        log, draw = chance.choice(logs), chance.random()
        if draw < 0.5:
            append(log, [bytes(100)])
        elif draw < 0.75 and queue.running:
            queue.end(chance.randrange(len(queue.running)))
        elif draw < 0.9:
            owner.settle()
        elif draw < 0.95:
            log.truncate_to(max(log.log_end_offset - 2, 1))
        else:
            queue.accepts = chance.choice([1, 4])
            owner.flusher.tick(step)
    assert sum(queue.submissions) > 5
    durable = {log.key: log.durable_end_offset for log in logs}
    queue.storage.crash(chance)
    after = Owner(queue.storage).open()
    assert all(after.directory.logs[key].log_end_offset >= offset for key, offset in durable.items())
