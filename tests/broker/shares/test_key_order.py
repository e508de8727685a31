"""The finder and the core deliver exactly the jobs that are next for their key, in random schedules (Q9)."""

import random
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import structs

from broker.groups.share.state import ShareState, Verdict
from broker.shares import job_finder, limits
from broker.shares.budget import AcquireBudget
from broker.shares.job_batch import JobBatch
from broker.shares.job_finder import NO_JOBS, JobFinder
from broker.shares.key_order import KeyOrder
from broker.shares.offset_runs import ACQUIRED, AVAILABLE, BLOCKED, DELAYED
from broker.shares.partition import Limits, SharePartition
from wire.errors import RefusedError
from wire.record_batch import build_batch, iterate_batches

LOCK_MS = 100
KEY = 7


def batch_of(keys, base_offset=0, timestamps=None):
    data = build_batch([(key, b"v", (), at) for key, at in zip(keys, timestamps or [1] * len(keys), strict=True)])
    data[:8] = base_offset.to_bytes(8, "big")
    return JobBatch(next(iter(iterate_batches(data))))


class Log:
    """Stands for both the replica and its `JobLog`."""

    read_count = earliest_offset = end_offset = 0
    loading = None
    census = SimpleNamespace(count=lambda *_: NO_JOBS)

    def __init__(self):
        self.keys, self.batches = [], []

    def append(self, keys):
        self.batches += [batch_of(keys, self.end_offset)] * len(keys)
        self.keys += keys
        self.end_offset += len(keys)

    def batch_from(self, offset, _max_offsets):
        return self.batches[offset]

    def count_plain(self, size_bytes):
        pass


class Walk:
    def __init__(self, seed):
        self.draw = draw = random.Random(seed)
        self.log, self.now_ms, self.dead = Log(), 0, []
        self.choices = [None, b"", *(b"%d" % key for key in range(draw.choice([1, 4, 30])))]
        self.limits = Limits(draw.choice([2, 5]), draw.choice([1, 7, 60]), (0, 30), has_dead_letters=True)
        self.limits = self.limits._replace(look_ahead_max=draw.choice([0, 10, 1_000]))
        self.overtakers = set()
        """The jobs that were locked while a dead letter with their key was retried, and so stay ahead of it."""
        self.load(ShareState(epoch=1, next_offset=0))

    def load(self, state):
        self.core = SharePartition(state, self.limits, self.now_ms)
        self.core.set_order(is_ordered=True)
        self.finder = JobFinder(self.core, self.log, self.log)

    def jobs(self, *states):
        return [at for run in self.core._runs for at in range(run.first, run.end) if not states or run.state in states]

    def rivals(self, offset, *states):
        key = self.log.keys[offset]
        return [at for at in self.jobs(*states) if at != offset and key is not None and self.log.keys[at] == key]

    def produce(self):
        self.log.append(self.draw.choices(self.choices, k=self.draw.choice([1, 1, 9])))

    def acquire(self):
        budget = AcquireBudget(self.draw.choice([1, 3, 50]), 1 << 20)
        budget.spans = self.draw.choice([2, 2_000])
        if (acquired := self.finder.acquire(None, LOCK_MS, budget, 0)) is None:
            assert self.finder.is_behind or not self.finder.has_work()
            # Every job that could run has been delivered.
            assert self.finder.is_behind or all(self.rivals(at) for at in self.jobs(AVAILABLE, BLOCKED))
            return
        for first, end, _ in acquired.spans:
            self.core.start_lock(first, end, acquired.lock, self.now_ms)
            for offset in range(first, end):
                assert self.rivals(offset, ACQUIRED) == []
                assert offset in self.overtakers or offset < min(self.rivals(offset), default=offset + 1)

    def acknowledge(self):
        for offset in self.draw.sample(locked := self.jobs(ACQUIRED), min(3, len(locked))):
            verdict = self.draw.choice([*Verdict, Verdict.ACCEPT, Verdict.ACCEPT])
            self.core.settle_by_lock(
                (offset, offset + 1), self.core.run_at(offset).lock[:2], verdict, self.now_ms, None
            )

    def wait(self):
        self.now_ms += self.draw.choice([10, 30, LOCK_MS])
        self.core.expire(self.now_ms)

    def write_dead_letters(self):
        for span, _ in self.core.dead_letters():
            self.core.finish_dead_letters(span.first, span.end)
            self.dead += range(span.first, span.end)

    def retry_dead_letter(self):
        if self.dead and (offset := self.dead.pop(self.draw.randrange(len(self.dead)))) >= self.log.earliest_offset:
            self.core.revive(offset)
            self.overtakers = (self.overtakers - {offset}) | set(self.rivals(offset, ACQUIRED))

    def act_as_operator(self):
        if delayed := self.jobs(DELAYED):
            self.core.end_delay(self.draw.choice(delayed))
        if waiting := self.jobs(AVAILABLE, BLOCKED, DELAYED):
            self.core.cancel(offset := self.draw.choice(waiting), offset + 1, self.now_ms)

    def cancel_key(self):
        key, end = self.draw.choice(self.choices[1:]), self.log.end_offset - self.draw.randrange(5)
        if self.core.next_unread(self.core.order) is None:
            expected = [at for at in self.jobs(AVAILABLE, BLOCKED, DELAYED) if self.log.keys[at] == key and at < end]
            stretches = self.core.order.stretches(hash(key), end)
            assert [at for one in stretches for run in self.core.cancel(*one, self.now_ms) for at in run] == expected

    def apply_retention(self):
        end = min([self.core.start_offset + 4, self.log.end_offset, *self.jobs(ACQUIRED)])
        self.log.earliest_offset = max(self.log.earliest_offset, end)

    def change_leader(self):
        stored = self.core.stored(self.now_ms, sequence=1, log_epoch=0, wall_ms=0)
        self.load(structs.replace(stored, epoch=stored.epoch + 1))

    def check(self):
        assert all(self.rivals(offset) for offset in self.jobs(BLOCKED))
        assert self.core.counts[BLOCKED] == len(self.jobs(BLOCKED))
        assert self.core.order._keys.keys() <= set(self.jobs())
        keys = self.core.order._keys
        assert self.core.order.joined_count == sum(keys.get(offset - 1) == key for offset, key in keys.items())

    def drain(self):
        """No job stays blocked for ever, and the lines leave nothing behind."""
        for _ in range(3 * self.log.end_offset + 10):
            self.now_ms += LOCK_MS
            self.core.expire(self.now_ms)
            self.write_dead_letters()
            if acquired := self.finder.acquire("calm", LOCK_MS, AcquireBudget(50, 1 << 20), 0):
                self.core.settle("calm", [span[:2] for span in acquired.spans], Verdict.ACCEPT, self.now_ms)
        order = self.core.order
        assert (self.core.start_offset, order._keys, order._heads, order._followers) == (
            self.log.end_offset,
            {},
            {},
            {},
        )


EVENTS = {
    Walk.produce: 3,
    Walk.acquire: 6,
    Walk.acknowledge: 6,
    Walk.wait: 1,
    Walk.write_dead_letters: 2,
    Walk.retry_dead_letter: 1,
    Walk.act_as_operator: 0.5,
    Walk.cancel_key: 0.3,
    Walk.apply_retention: 0.2,
    Walk.change_leader: 0.5,
}


@pytest.mark.parametrize("count", [10, pytest.param(400, marks=pytest.mark.long)])
def test_q9_a_job_is_delivered_only_as_the_next_of_its_key(count, monkeypatch):
    monkeypatch.setattr(job_finder, "KEYS_AT_ONCE", 5)
    for _ in range(count):
        walk = Walk(random.getrandbits(32))
        for event in walk.draw.choices([*EVENTS], [*EVENTS.values()], k=200):
            event(walk)
            walk.check()
        walk.drain()


def test_q9_a_retried_dead_letter_does_not_pass_an_earlier_one_that_waits():
    order = KeyOrder(range(0))
    order.add(14, [KEY], is_locked={14}.__contains__)
    order.add(0, [KEY], is_locked={14}.__contains__)
    order.add(5, [KEY], is_locked=set().__contains__)  # job 14 has failed, and waits for its retry
    assert [order.blocked_by(offset) for offset in (0, 5, 14)] == [14, 14, None]
    assert [order.remove(offset, offset + 1) for offset in (14, 0, 5)] == [[0], [5], []]


def test_the_jobs_of_a_busy_key_are_stored_as_one_range():
    walk = Walk(0)
    walk.core.limits = walk.limits._replace(unfinished_max=500)
    for _ in range(500):
        walk.log.append([b"busy"])
    walk.finder.acquire(None, LOCK_MS, AcquireBudget(10, 1 << 20), 0)
    stored = walk.core.stored(0, sequence=1, log_epoch=0, wall_ms=0)
    assert [(one.first_offset, one.count, one.state) for one in stored.ranges] == [
        (0, 1, AVAILABLE),
        (1, 499, AVAILABLE),
    ]


def looking_ahead(keys):
    """Return a queue with 3 locks that looks 100 jobs ahead, and a job for each letter of `keys`."""
    walk = Walk(0)
    walk.core.limits = walk.limits = Limits(5, 3, (), has_dead_letters=True, look_ahead_max=100)
    walk.log.append([key.encode() for key in keys])
    return walk


def delivered(walk):
    acquired = walk.finder.acquire("worker", LOCK_MS, AcquireBudget(1_000, 1 << 20), 0)
    return [offset for first, end, _ in (acquired.spans if acquired else ()) for offset in range(first, end)]


@pytest.mark.parametrize(
    ("keys", "offsets", "reached_count", "limit"),
    [
        ("a" * 101 + "bcd", [0, 101, 102], 103, limits.Limit.LOCKS),
        ("a" * 200 + "b", [0], 103, limits.Limit.LOOK_AHEAD),
        ("ab" * 20 + "c", [0, 1], 20, limits.Limit.STRETCHES),
    ],
    ids=["locks", "look-ahead", "stretches"],
)
def test_other_keys_continue_up_to_each_limit_also_at_a_new_leader(keys, offsets, reached_count, limit, monkeypatch):
    monkeypatch.setattr(limits, "STRETCHES_MAX", 20)
    walk = looking_ahead(keys)
    for _ in range(2):
        assert delivered(walk) == offsets
        assert walk.core.unfinished_count == reached_count
        assert limit is walk.limits.nearest(walk.core.backlog())
        assert walk.limits.allows_retry(walk.core.backlog()) == (limit is not limits.Limit.LOCKS)
        walk.change_leader()


def test_jobs_that_were_blocked_obey_the_limit_of_locks_without_order():
    walk = looking_ahead("a" * 100)
    assert delivered(walk) == [0]
    walk.core.set_order(is_ordered=False)
    assert delivered(walk) == [1, 2]
    walk.core.settle("worker", [(1, 2)], Verdict.ACCEPT, 0)
    assert delivered(walk) == [3]


def test_q5_dead_letters_of_one_key_become_one_range_in_any_order_of_retries():
    walk = looking_ahead("a" * 20)
    delivered(walk)
    walk.core.drop(1, 20)
    for offset in random.sample(range(1, 20), 19):
        walk.core.revive(offset)
        assert delivered(walk) == []
    assert [(run.first, run.end) for run in walk.core._runs] == [(0, 1), (1, 20)]


@pytest.mark.ci
@given(
    st.lists(st.tuples(st.none() | st.binary(max_size=70) | st.just(b"k" * 9_000), st.integers(0, 2**50)), min_size=1)
)
def test_key_hashes_are_those_of_the_records_keys(records):
    keys, timestamps = zip(*records, strict=True)
    hashes = [None if key is None else hash(key) for key in keys]
    assert batch_of(keys, timestamps=timestamps).keys(0, len(keys)) == hashes


def test_a_record_that_ends_before_its_key_is_refused():
    batch = batch_of([b"key"])
    batch._plain, batch._positions = b"\x0c\x00\x80\x80\x80\x80\x80", [0, 7]
    with pytest.raises(RefusedError, match="end inside a record"):
        batch.keys(0, 1)
