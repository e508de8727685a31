"""A state that is stored as changes loads whole, whatever happens to the writes and to the log (Q1, Q2, Q5, Q6)."""

import random
from collections import Counter
from types import SimpleNamespace
from uuid import UUID

import pytest
from msgspec import structs

from broker.configuration.part_settings import GroupSettings
from broker.coordination.effects import Now
from broker.coordination.versioned import version_of
from broker.groups.context import GroupContext
from broker.groups.kinds import read_kind_record
from broker.groups.share import coordinator as coordinator_module
from broker.groups.share import range_pages, updates
from broker.groups.share.coordinator import ShareCoordinator
from broker.groups.share.group import ShareGroup
from broker.groups.share.state import (
    NOT_STARTED,
    HttpUse,
    SavedShare,
    SharedPartition,
    ShareState,
    StoredRange,
    Verdict,
)
from broker.groups.share.updates import size_bytes
from broker.shares import letter_book
from broker.shares.letter_book import LetterBook
from broker.shares.next_write import NextWrite
from broker.shares.offset_runs import AVAILABLE, DELAYED
from broker.shares.partition import JobCount, Limits, SharePartition
from wire.errors import ErrorCode, RefusedError

TOPIC_ID = UUID(int=1)
PARTITION = SharedPartition(TOPIC_ID, 0)
NOW = Now(0, 0)
SNAPSHOT, UPDATE = 1000, 1002
WIDTH = 4
"""The number of partitions of the topic that is reset."""


class Coordinator:
    """A real coordinator, loaded from a list of records to which it then appends."""

    def __init__(self, log):
        self.log = log
        self.image = SimpleNamespace(topics={})
        self.context = GroupContext(GroupSettings(), lambda: self.image)
        records = [read_kind_record(key, value)[1] for key, value in dict(log).items() if value is not None]
        self.group = self.context.groups["g"] = ShareGroup.load("g", records, self.context, NOW)
        list(self.group.load_in_steps(records, NOW))
        self.core = ShareCoordinator(self.context)
        self.core.on_loaded()
        self.append()

    @property
    def state(self):
        return self.group.state_of(PARTITION)

    def append(self, *, is_refused=False):
        for write in self.context.effects.take_writes():
            if is_refused:
                write.failed(ErrorCode.COORDINATOR_NOT_AVAILABLE, NOW)
            else:
                self.log += write.records
                write.appended()

    def save(self, state, base, *, is_refused=False):
        try:
            share = SavedShare(PARTITION, state, HttpUse(None, 0))
            (is_saved,) = self.core.save("g", [share], {} if base is None else {0: base}, NOW)
        except RefusedError:
            return False
        self.append(is_refused=is_refused)
        return is_saved and not is_refused


def content(state):
    """What a new leader takes from a state, in a form that does not depend on how it was written."""
    ranges = [
        (one.first_offset, one.count, one.delivery_count, one.state, one.lock_number, one.due_at_ms or one.wait_ms)
        for one in state.ranges
    ]
    reasons = sorted((offset, one.text) for one in state.reasons for offset in one.offsets)
    return structs.replace(state, ranges=ranges, reasons=reasons, log_epoch=0, written_at_ms=0)


class Walk:
    """A leader and its coordinator, with one method for each event."""

    def __init__(self, seed):
        self.draw, self.now_ms, self.wall_ms, self.position = random.Random(seed), 0, 1_800_000_000_000, 0
        self.coordinator = Coordinator([])
        self.coordinator.group.put_state(PARTITION, ShareState("jobs", next_offset=0, endings_known_from=0))
        self.coordinator.append()
        self.written = {(0, 0): content(self.coordinator.state)}
        """The content of every state that a leader has had when it wrote, by epoch and sequence."""
        self.sent, self.seen = [], Counter()
        self.change_leader()

    def change_leader(self):
        self.position += 1
        former = self.coordinator.state
        state = self.coordinator.core.open("g", PARTITION, (TOPIC_ID, self.position), self.position).state
        self.coordinator.append()
        moved = {"epoch": state.epoch, "quorum_id": TOPIC_ID, "leader_epoch": self.position}
        self.written[state.epoch, state.sequence] = content(structs.replace(former, **moved))
        self.wall_ms += self.draw.choice([0, 0, 50, -5_000])
        self.core = SharePartition(state, Limits(4, 150, (), has_dead_letters=True), self.now_ms, self.wall_ms)
        self.core.expire(self.now_ms)
        self.letters, self.next_write = LetterBook(state), NextWrite(state, self.now_ms, self.wall_ms)
        self.letters.begin_sealing(7, self.draw.getrandbits(61))

    def acquire(self, count=None):
        lock = self.core.new_lock(None, 300)
        for _ in range(1 if count else 2):
            if (span := self.core.next_span()) is not None:
                end = min(span.end, span.first + (count or self.draw.randint(1, 8)))
                self.core.acquire(span.first, end, lock)
                self.core.start_lock(span.first, end, lock, self.now_ms)

    def settle(self, verdict=None):
        for lock_id, offsets in list(self.core.all_http_locks())[-3:]:
            offset, chosen = self.draw.choice(offsets), verdict or self.draw.choice([*Verdict, Verdict.RELEASE])
            if chosen in (Verdict.RELEASE, Verdict.REJECT):
                self.letters.note_reason([offset], self.draw.choice(["no answer", "é" * 40, f"job {offset}"]))
            delay_ms = self.draw.choice([100, 10**6, 10**6])
            self.core.settle_by_lock((offset, offset + 1), lock_id, chosen, self.now_ms, delay_ms)

    def wait(self):
        passed_ms = self.draw.choice([1, 30, 120])
        self.now_ms, self.wall_ms = self.now_ms + passed_ms, self.wall_ms + passed_ms
        self.core.expire(self.now_ms)

    def cancel(self):
        offset = self.draw.randint(self.core.start_offset, self.core.next_offset + 9)
        run = self.core.run_at(offset)
        is_unfinished = offset >= self.core.next_offset if run is None else run.state <= DELAYED
        if is_unfinished and self.core.cancels.kind_at(offset) is None:
            self.core.withdraw(offset)

    def set_clock(self):
        self.wall_ms += self.draw.choice([-60_000, 60_000])
        self.write()  # a second jump could undo the first

    def lose_records(self):
        first = self.draw.randint(self.core.start_offset, self.core.next_offset)
        if self.draw.random() < 0.5:
            self.core.pass_over(first, first + 5, JobCount(0, 0), 1)
        else:
            self.core.truncate(max(first, self.core.next_offset - 5))

    def handle_letters(self):
        for span, _ in self.core.dead_letters():
            self.letters.add(self.letters.new_seal(span.first, b"")[0], span.first)
            self.core.finish_dead_letters(span.first, span.first + 1)
        if (waiting := self.letters.stored_in(ShareState()).waiting_letters) and self.draw.random() < 0.5:
            letters = self.draw.choice(waiting)
            self.letters.remove(letters.first_number + self.draw.randrange(letters.count))
            if letters.lowest_offset < self.core.next_offset and not self.core.is_unfinished(letters.lowest_offset):
                self.core.cancels.forget(letters.lowest_offset)
                self.core.revive(letters.lowest_offset)
        if self.draw.random() < 0.03:
            self.letters.note_cleared_unsealed(self.draw.randrange(100), is_last=False)
        if self.draw.random() < 0.03:
            self.letters.remove_all()

    def write(self, fate=None):
        fate = fate or self.draw.choices(["saved", "lost", "unconfirmed", "refused"], [40, 1, 1, 1])[0]
        times_ms = self.now_ms, self.wall_ms
        state, base = self.next_write.build(self.core, self.letters, times_ms, sequence=0, log_epoch=0)
        whole = self.core.stored(self.now_ms, sequence=state.sequence, log_epoch=0, wall_ms=self.wall_ms)
        whole = self.letters.stored_in(whole)
        assert all(self.core.is_unfinished(offset) for one in whole.reasons for offset in one.offsets)
        self.written[state.epoch, state.sequence] = content(whole)
        self.sent.append((state, base))
        if fate != "lost" and self.coordinator.save(state, base, is_refused=fate == "refused") and fate == "saved":
            self.next_write.on_saved(state.sequence)
            assert content(self.coordinator.state) == content(whole)

    def repeat_write(self):
        """A copy of a recent write arrives. If that write was lost, it is a late write."""
        if self.sent:
            self.coordinator.save(*self.draw.choice(self.sent[-4:]))

    def compact(self):
        """Remove any records that a later record replaces, and some tombstones that hide nothing any more."""
        log, kept, keys = self.coordinator.log, [], set()
        last = {key: index for index, (key, _) in enumerate(log)}
        end, share = self.draw.randint(0, len(log)), self.draw.choice([0.5, 1])
        for index, (key, value) in enumerate(log):
            is_obsolete = last[key] > index if value is not None else key not in keys
            if not (index < end and is_obsolete and self.draw.random() < share):
                kept.append((key, value))
                keys.add(key)
        log[:] = kept

    def change_coordinator(self):
        former, self.coordinator = self.coordinator, Coordinator(self.coordinator.log)
        assert content(self.coordinator.state) == content(former.state)

    def crash_in_write(self):
        """The next coordinator finds only the first records of a write, which the leader may have had confirmed."""
        log = self.coordinator.log
        length = len(log)
        self.write(self.draw.choice(["saved", "unconfirmed"]))
        self.coordinator = Coordinator(log[: self.draw.randint(length, len(log))])

    def read_damaged_copy(self):
        """A log that has lost any record gives an earlier state, and never a mixture that could lack a job."""
        log = self.coordinator.log.copy()
        del log[-self.draw.randint(1, min(len(log), 15))]
        if (state := Coordinator(log).state) is not None:
            assert content(state) == self.written[state.epoch, state.sequence]

    def delete_in_copy(self):
        """A deletion leaves no record, even if the next coordinator has to finish it."""
        copy = Coordinator(self.coordinator.log.copy())
        length = len(copy.log)
        if self.draw.random() < 0.5:
            copy.group.remove_topic(TOPIC_ID)
        else:
            copy.context.journal.write(copy.group.tombstones())
        copy.append()
        assert not any(dict(copy.log).values())
        assert not any(dict(Coordinator(copy.log[: self.draw.randint(length + 1, len(copy.log))]).log).values())

    def check(self):
        state = self.coordinator.state
        assert content(state) == self.written[state.epoch, state.sequence]
        self.seen["long chains"] += any(chain.length > 2 for chain in self.coordinator.group._chains.values())


EVENTS = {
    Walk.acquire: 10,
    Walk.settle: 25,
    Walk.write: 35,
    Walk.wait: 4,
    Walk.cancel: 4,
    Walk.handle_letters: 4,
    Walk.repeat_write: 4,
    Walk.compact: 2,
    Walk.change_coordinator: 2,
    Walk.crash_in_write: 1,
    Walk.read_damaged_copy: 1,
    Walk.lose_records: 1,
    Walk.change_leader: 1,
    Walk.delete_in_copy: 0.3,
    Walk.set_clock: 0.3,
}


@pytest.mark.parametrize("count", [8, pytest.param(200, marks=pytest.mark.long)])
def test_the_coordinator_has_and_loads_exactly_what_the_leader_had(count, monkeypatch):
    monkeypatch.setattr(letter_book, "STORED_REASONS_BYTES_MAX", 500)
    seen = Counter()
    monkeypatch.setattr(range_pages, "PAGE_RANGES", 4)
    for index in range(count):
        monkeypatch.setattr(updates, "LISTED_RANGES_MAX", 10 if index % 2 else 1_000)
        walk = Walk(random.getrandbits(32))
        for event in walk.draw.choices([*EVENTS], [*EVENTS.values()], k=600):
            event(walk)
            walk.check()
        seen += walk.seen
    assert seen["long chains"]


def with_delayed_jobs(count):
    walk = Walk(1)
    walk.core.limits = walk.core.limits._replace(unfinished_max=10_000)
    for _ in range(count):
        fail_a_job(walk)
    walk.write("saved")
    return walk


def fail_a_job(walk):
    walk.acquire(1)
    ((lock_id, offsets),) = walk.core.all_http_locks()
    walk.letters.note_reason(offsets, "the mail server does not answer")
    walk.core.settle_by_lock((offsets.start, offsets.stop), lock_id, Verdict.RELEASE, walk.now_ms, 600_000)


def write_quickly(walk):
    times_ms = walk.now_ms, walk.wall_ms
    state, base = walk.next_write.build(walk.core, walk.letters, times_ms, sequence=0, log_epoch=0)
    assert walk.coordinator.save(state, base)
    walk.next_write.on_saved(state.sequence)


@pytest.mark.ci
@pytest.mark.parametrize("count", [150, 1_500])
def test_a_job_stores_a_few_hundred_bytes_however_many_are_delayed(count):
    walk = with_delayed_jobs(count)
    log = walk.coordinator.log
    length = len(log)
    for _ in range(200):
        walk.acquire(1)
        write_quickly(walk)
        walk.settle(Verdict.ACCEPT)
        write_quickly(walk)
    assert len(dict(log[length:])) == 1  # accepted jobs rewrite one update, and never cause a snapshot
    assert max(len(value) for _, value in log[length:]) < 200
    length = len(log)
    for _ in range(2 * count):  # enough for a snapshot
        fail_a_job(walk)
        write_quickly(walk)
    assert SNAPSHOT in {version_of(key) for key, _ in log[length:]}
    assert sum(len(value or b"") for _, value in log[length:]) < 600 * 2 * count
    assert sum(len(value or b"") for value in dict(log).values()) < 3 * size_bytes(walk.coordinator.state)


def test_a_backup_and_a_leader_with_a_late_clock_get_only_the_rest_of_an_unchanged_delay():
    walk = with_delayed_jobs(20)
    walk.now_ms, walk.wall_ms = walk.now_ms + 200_000, walk.wall_ms + 200_000
    write_quickly(walk)
    loaded = Coordinator(walk.coordinator.log)
    loaded.image.topics[TOPIC_ID] = SimpleNamespace(configs={})
    (copy,) = loaded.group.copies()
    assert [structs.astuple(jobs) for jobs in copy.queue.unfinished] == [
        (offset, 1, 1, "delayed", 400_000) for offset in range(20)
    ]
    assert SharePartition(loaded.state, walk.core.limits, 0, walk.wall_ms - 10**7).due_ms == 400_000


def test_a_restored_delay_does_not_begin_again_at_each_leader():
    walk = Walk(1)
    restored = ShareState("jobs", next_offset=1, ranges=[StoredRange(0, 1, 1, DELAYED, 5_000)])
    walk.coordinator.group.put_state(PARTITION, restored)
    walk.change_leader()
    write_quickly(walk)
    assert [one.due_at_ms for one in walk.coordinator.state.ranges] == [walk.wall_ms + 5_000]


def test_snapshots_that_are_due_together_are_spread_over_several_writes(monkeypatch):
    monkeypatch.setattr(coordinator_module, "SNAPSHOT_BYTES_AT_ONCE", 1)
    coordinator, partitions = Coordinator([]), [SharedPartition(TOPIC_ID, index) for index in range(2)]
    for partition in partitions:
        coordinator.group.put_state(partition, ShareState("jobs", next_offset=0))
    coordinator.append()
    for sequence, ranges in (1, [StoredRange(offset, 1, 1, AVAILABLE) for offset in range(50)]), (2, []):
        change = ShareState("jobs", sequence=sequence, next_offset=50, ranges=ranges)
        shares = [SavedShare(partition, change, HttpUse(None, 0)) for partition in partitions]
        coordinator.core.save("g", shares, dict.fromkeys((0, 1), sequence - 1), NOW)
        coordinator.append()
    kinds = [version_of(key) for key, value in coordinator.log[2:] if value is not None]
    assert kinds == [SNAPSHOT, UPDATE, UPDATE, SNAPSHOT]


def starts_of(coordinator):
    return {partition.partition: state.next_offset for partition, state in coordinator.group.partitions()}


@pytest.mark.parametrize("known_count", [0, 2, WIDTH])
@pytest.mark.parametrize("indexes", [[1, 3], range(WIDTH)])
def test_a_reset_is_undone_if_the_log_refuses_it_and_else_loads_whole(known_count, indexes):
    coordinator = Coordinator([])
    group, image = coordinator.group, coordinator.image
    image.topics[TOPIC_ID] = SimpleNamespace(topic_id=TOPIC_ID, name="jobs", partitions=[None] * WIDTH, configs={})
    image.partition = lambda _topic_id, index: index < WIDTH
    for index in range(known_count):
        group.put_state(SharedPartition(TOPIC_ID, index), ShareState("jobs", next_offset=5))
    if known_count:
        group.change_state(SharedPartition(TOPIC_ID, 1), ShareState(sequence=1, next_offset=6), may_snapshot=False)
    coordinator.append()
    before = starts_of(coordinator)

    def reset(*, is_refused):
        partitions = [SharedPartition(TOPIC_ID, index) for index in indexes]
        plans = {one: coordinator.core.plan_reset("g", one, ShareState(next_offset=9), 100) for one in partitions}
        coordinator.core.reset("g", plans, None, 100, NOW)
        coordinator.append(is_refused=is_refused)

    reset(is_refused=True)
    assert starts_of(coordinator) == before
    reset(is_refused=False)
    expected = dict.fromkeys(range(WIDTH), 0 if known_count else NOT_STARTED) | before | dict.fromkeys(indexes, 9)
    assert starts_of(coordinator) == starts_of(Coordinator(coordinator.log)) == expected
