"""The core of a share partition does what a plain dictionary of records does (Q1, Q2, Q3, Q4, Q5, Q7)."""

import random
from collections import Counter
from dataclasses import dataclass

import pytest

from broker.coordination.versioned import decode_versioned, encode_versioned
from broker.groups.share.state import RecordState, ShareState, StoredRange, Verdict
from broker.shares.offset_runs import Lock
from broker.shares.partition import LOST_DELIVERIES_MAX, JobCount, Limits, SharePartition

AVAILABLE, ACQUIRED, DELAYED, REJECTED, EXHAUSTED, BLOCKED = RecordState
WALL_MS = 1_800_000_000_000
MEMBERS = ("a", "b", None)


@dataclass
class Job:
    state: RecordState = AVAILABLE
    count: int = 0
    lock: Lock | None = None
    due_ms: float = float("inf")
    is_stored: bool = False
    locked_ms: float = float("inf")


class Walk:
    """The core and the dictionary, with one method for each event."""

    def __init__(self, seed):
        self.draw = draw = random.Random(seed)
        delays_ms = draw.choice([(), (30,), (0, 20, 200)])
        self.limits = Limits(draw.choice([1, 2, 5]), draw.choice([1, 7, 60]), delays_ms, draw.random() < 0.7)
        if draw.random() < 0.5:
            self.limits = self.limits._replace(look_ahead_max=draw.choice([3, 100]), frees_delayed=True)
        self.now_ms, self.next_offset = 0, draw.choice([0, 1000])
        self.core = SharePartition(ShareState(epoch=1, next_offset=self.next_offset), self.limits, 0)
        self.jobs: dict[int, Job] = {}
        self.locks: list[Lock] = []
        self.ends = {"dead": 0, "dropped": 0, "expired": 0}
        self.expired_min = self.cancelled_count = self.lettered_count = 0
        self.requested, self.ahead = set(), {}
        self.ordinary, self.lost = Counter(), Counter()

    def span(self):
        first = self.draw.choice([*self.jobs, self.next_offset]) - self.draw.choice([0, 0, 0, 2])
        return first, first + self.draw.choice([1, 1, 2, 5])

    def acquire(self):
        available = sorted(offset for offset, job in self.jobs.items() if job.state is AVAILABLE)
        span = self.core.next_span()
        counts = Counter(job.state for job in self.jobs.values())
        taken = len(self.jobs) - len(available) - min(counts[DELAYED], self.limits.look_ahead_max)
        if available and (self.limits.frees_delayed or self.jobs[available[0]].count):
            taken = counts[ACQUIRED] * self.limits.frees_delayed
        if taken >= self.limits.unfinished_max:
            assert span is None
            return
        assert span.first == (available or [self.next_offset])[0]
        member_id = self.draw.choice(MEMBERS)
        renews_first = member_id is None and self.draw.random() < 0.5
        lock = self.core.new_lock(member_id, self.draw.choice([50, 400]), renews_first=renews_first)
        assert lock[:2] not in [one[:2] for one in self.locks]
        self.locks.append(lock)
        end = min(span.end, span.first + self.draw.randint(1, 9))
        for first, last in (span.first, (span.first + end) // 2), ((span.first + end) // 2, end):  # two batches
            if first < last:
                self.core.acquire(first, last, lock)
        assert self.ahead.keys().isdisjoint(range(span.first, span.end))
        self.reach(end)
        if self.draw.random() < 0.1:
            self.core.give_back(span.first, end, lock)
            self.jobs |= {offset: self.jobs.get(offset, Job()) for offset in range(span.first, end)}
            return
        self.core.start_lock(span.first, end, lock, self.now_ms)
        for offset in range(span.first, end):
            job = self.jobs.get(offset, Job())
            assert (job.state, job.count) == (AVAILABLE, span.delivery_count)
            self.jobs[offset] = Job(
                ACQUIRED, job.count + 1, lock, self.now_ms + lock.duration_ms, locked_ms=self.now_ms
            )

    def reach(self, end):
        self.next_offset = max(self.next_offset, end)
        self.ahead = {offset: is_letter for offset, is_letter in self.ahead.items() if offset >= self.next_offset}
        while self.next_offset in self.ahead:
            if self.ahead.pop(self.next_offset):
                self.jobs[self.next_offset] = Job(REJECTED)
            self.next_offset += 1

    def cancel(self):
        offset = self.draw.choice([*self.jobs, self.next_offset, self.next_offset + self.draw.randint(1, 12)])
        job = self.jobs.get(offset)
        if offset in self.ahead or offset in self.requested or (job and job.state >= REJECTED):
            return
        if job is None:
            is_letter = self.ahead[offset] = self.limits.has_dead_letters and self.draw.random() < 0.3
            (self.core.reject_ahead if is_letter else self.core.withdraw)(offset)
            self.cancelled_count += not is_letter
            self.lettered_count += is_letter
            self.reach(self.next_offset)
            return
        self.core.withdraw(offset)
        self.requested.add(offset)
        if not job.lock:
            self.judge(offset, Verdict.GIVE_BACK)

    def judge(self, offset, verdict, delay_ms=None):
        job, delays_ms = self.jobs[offset], self.limits.delays_ms or (0,)
        if offset in self.requested and verdict is not Verdict.RENEW:
            self.requested.remove(offset)
            self.cancelled_count += verdict is not Verdict.ACCEPT
            del self.jobs[offset]
        elif verdict is Verdict.ACCEPT:
            del self.jobs[offset]
        elif verdict is Verdict.RENEW:
            job.due_ms, job.is_stored = self.now_ms + job.lock.duration_ms, job.lock.member_id is None
        elif verdict is Verdict.GIVE_BACK:
            self.jobs[offset] = Job(count=job.count - 1)
        elif verdict is Verdict.SNOOZE or (verdict is Verdict.RELEASE and job.count < self.limits.deliveries_max):
            wait_ms = delays_ms[min(job.count, len(delays_ms)) - 1] if delay_ms is None else delay_ms
            count = job.count - 1 if verdict is Verdict.SNOOZE else job.count
            self.jobs[offset] = Job(DELAYED, count, None, self.now_ms + wait_ms) if wait_ms else Job(count=count)
        elif self.limits.has_dead_letters:
            self.jobs[offset] = Job(REJECTED if verdict is Verdict.REJECT else EXHAUSTED, job.count)
        else:
            del self.jobs[offset]
            self.ends["dropped"] += 1

    def held_by(self, member_id):
        return [offset for offset, job in self.jobs.items() if job.lock and job.lock.member_id == member_id]

    def acknowledge(self):
        member_id, (first, end), verdict = self.draw.choice("ab"), self.span(), self.draw.choice([*Verdict])
        counted = range(max(first, min(self.jobs, default=self.next_offset)), end)
        is_held = set(counted) <= set(self.held_by(member_id))
        assert self.core.is_held_by(member_id, first, end) == is_held
        if is_held:
            self.core.settle(member_id, [(first, end)], verdict, self.now_ms)
            for offset in counted:
                self.judge(offset, verdict)

    def send_receipts(self):
        (first, end), verdict, delay_ms = self.span(), self.draw.choice([*Verdict]), self.draw.choice([None, 0, 70])
        lock = self.jobs.get(first, Job()).lock or self.draw.choice(self.locks or [Lock(1, 99, None, 1)])
        is_ordinary = self.draw.random() < 0.7
        failed = self.core.settle_by_lock(
            (first, end), lock[:2], verdict, self.now_ms, delay_ms, is_ordinary_failure=is_ordinary
        )
        self.core.unconfirmed_locks.clear()  # in this model every write succeeds at once
        expected = []
        for offset in range(first, end):
            job = self.jobs.get(offset)
            if job is not None and job.lock and job.lock[:3] == (*lock[:2], None):
                self.ordinary[offset] += is_ordinary and verdict is Verdict.RELEASE
                self.judge(offset, verdict, delay_ms)
            elif verdict is Verdict.RENEW or offset >= self.next_offset or (job and job.state < REJECTED):
                expected.append(offset)
        assert sorted(offset for span in failed for offset in range(*span)) == expected

    def close_session(self):
        held = self.held_by("a")
        assert self.core.release_all("a", self.now_ms) == bool(held)
        for offset in held:
            self.judge(offset, Verdict.RELEASE, 0)

    def wait(self):
        self.now_ms += self.draw.choice([1, 19, 30, 50])
        due = [offset for offset, job in self.jobs.items() if job.due_ms <= self.now_ms]
        assert self.core.expire(self.now_ms) == bool(due)
        for offset in due:
            job = self.jobs[offset]
            if job.lock and job.lock.renews_first and not job.is_stored and self.lost[offset] < LOST_DELIVERIES_MAX:
                self.lost[offset] += 1
                self.judge(offset, Verdict.GIVE_BACK)
            elif job.lock:
                self.judge(offset, Verdict.RELEASE, 0)
            else:
                self.jobs[offset] = Job(count=self.jobs[offset].count)

    def lose_records(self):
        first, end = self.span()
        gone = [offset for offset in range(first, end) if self.jobs.get(offset, Job(ACQUIRED)).state is not ACQUIRED]
        self.jobs = {offset: job for offset, job in self.jobs.items() if offset not in gone}
        new_jobs = JobCount(*sorted(self.draw.randint(0, max(0, end - self.next_offset)) for _ in range(2)))
        self.core.pass_over(first, end, new_jobs, 7)
        cancelled_count = sum(offset < end and not is_letter for offset, is_letter in self.ahead.items())
        self.ends["expired"] += len(gone) + max(0, new_jobs.at_most - cancelled_count)
        self.expired_min += len(gone) + max(0, new_jobs.at_least - cancelled_count)
        self.reach(end)

    def copy_dead_letters(self):
        dying = {offset: (job.count, job.state) for offset, job in self.jobs.items() if job.state >= REJECTED}
        listed = self.core.dead_letters()
        assert {offset: (span[2], state) for span, state in listed for offset in range(span.first, span.end)} == dying
        for offset in sorted(dying)[:3]:
            self.core.finish_dead_letters(offset, offset + 1)
            del self.jobs[offset]
            self.ends["dead"] += 1

    def change_leader(self):
        stored = self.core.stored(self.now_ms, sequence=1, log_epoch=0, wall_ms=WALL_MS)
        stored = decode_versioned(ShareState, encode_versioned(stored, 0))
        passed_ms = self.draw.choice([0, 10, 1000, -3_600_000])  # by the wall clock of the next leader
        skipped_ms = max(0, passed_ms)
        assert len(stored.ranges) <= len(self.jobs)
        shift_ms = self.draw.randint(-500, 500)  # another clock
        self.now_ms += shift_ms
        state = ShareState(
            **{name: getattr(stored, name) for name in stored.__struct_fields__} | {"epoch": stored.epoch + 1}
        )
        self.core = SharePartition(state, self.limits, self.now_ms, WALL_MS + passed_ms)
        self.ordinary, self.lost = Counter(), Counter()
        for offset, job in list(self.jobs.items()):
            if job.state is ACQUIRED and not job.is_stored:
                self.judge(offset, Verdict.GIVE_BACK)
            elif job.lock:
                job.lock = job.lock._replace(renews_first=False)
                job.due_ms, job.locked_ms = self.now_ms + job.lock.duration_ms, self.now_ms
            else:
                job.due_ms = max(self.now_ms, job.due_ms + shift_ms - skipped_ms)

    def check(self):
        core = self.core
        runs = [(offset, run) for run in core._runs for offset in range(run.first, run.end)]
        found = [
            (at, Job(run.state, run.delivery_count, run.lock, run.due_ms, run.is_stored, run.locked_ms))
            for at, run in runs
        ]
        runs_ms = [self.now_ms - job.locked_ms for job in self.jobs.values() if job.lock]
        assert core.longest_run_ms(self.now_ms) == max(runs_ms, default=None)
        assert found == sorted(self.jobs.items())
        assert core.counts == [sum(job.state is state for job in self.jobs.values()) for state in RecordState]
        assert (core.cancelled_count, set(core.cancels.requested)) == (self.cancelled_count, self.requested)
        assert core.counts[ACQUIRED] <= self.limits.unfinished_max
        assert self.limits.unfinished_max + self.limits.look_ahead_max + self.lettered_count >= len(self.jobs)
        assert len(self.jobs) == core.unfinished_count >= len(core._runs)
        assert (core.start_offset, core.next_offset) == (min(self.jobs, default=self.next_offset), self.next_offset)
        assert {"dead": core.dead_count, "dropped": core.dropped_count, "expired": core.expired_count} == self.ends
        assert core.expired_count_min == self.expired_min
        for offset, job in self.jobs.items():
            if job.state is AVAILABLE and job.count + 1 == self.limits.deliveries_max:
                assert core.must_run_alone(offset) == (not job.count or self.ordinary[offset] < job.count)


EVENTS = {
    Walk.acquire: 6,
    Walk.acknowledge: 5,
    Walk.send_receipts: 5,
    Walk.wait: 3,
    Walk.copy_dead_letters: 2,
    Walk.cancel: 1.5,
    Walk.close_session: 0.5,
    Walk.lose_records: 0.5,
    Walk.change_leader: 0.5,
}


@pytest.mark.parametrize("count", [25, pytest.param(300, marks=pytest.mark.long)])
def test_the_core_is_a_dictionary_of_records(count):
    for _ in range(count):
        walk = Walk(random.getrandbits(32))
        for event in walk.draw.choices([*EVENTS], [*EVENTS.values()], k=400):
            event(walk)
            walk.check()


def test_a_record_that_no_worker_can_receive_still_ends_as_a_dead_letter():
    core = SharePartition(ShareState(next_offset=0), Limits(2, 1, (), has_dead_letters=True), 0)
    for now_ms in range(LOST_DELIVERIES_MAX + 2):
        core.acquire(0, 1, lock := core.new_lock(None, 1, renews_first=True))
        core.start_lock(0, 1, lock, now_ms)
        core.expire(now_ms + 1)
    assert core.counts[EXHAUSTED] == 1


def test_a_million_finished_records_leave_a_hundred_bytes():
    core = SharePartition(ShareState(next_offset=0), Limits(5, 2000, (), has_dead_letters=False), 0)
    core.acquire(0, 1, core.new_lock("slow", 1))
    while core.next_offset < 1_000_000:
        first = core.next_offset
        core.acquire(first, first + 1000, core.new_lock("a", 1))
        core.settle("a", [(first, first + 1000)], Verdict.ACCEPT, 0)
    assert len(encode_versioned(core.stored(0, sequence=1, log_epoch=0, wall_ms=0), 0)) < 120


def test_scattered_retries_are_found_without_passing_the_same_runs_again():
    class CountedRuns(list):
        visits = 0

        def __getitem__(self, index):
            CountedRuns.visits += 1
            return super().__getitem__(index)

        def __iter__(self):
            return map(self.__getitem__, range(len(self)))

    ranges = [StoredRange(2 * index, 1, 1, AVAILABLE) for index in range(500)]
    core = SharePartition(ShareState(next_offset=1000, ranges=ranges), Limits(5, 500, (), has_dead_letters=False), 0)
    core._runs, lock = CountedRuns(core._runs), core.new_lock("a", 1)
    while (span := core.next_span()) is not None:
        core.acquire(span.first, span.end, lock)
    assert core.counts[ACQUIRED] == 500
    assert CountedRuns.visits < 10 * 500
