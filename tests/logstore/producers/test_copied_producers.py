"""A log that begins empty after offset 0 recognises retries of the batches before its start (S13)."""

import errno
from contextlib import suppress
from random import Random

import pytest

from logstore.copied_producers import adopt_producers, lacks_producers, producers_before
from logstore.log_config import LogConfig
from tests.logstore.harness.idempotent_writes import idempotent, send, snapshots
from tests.logstore.harness.owner import TOPIC_ID, Owner
from tests.logstore.harness.simulated_storage import SimulatedStorage
from wire.errors import RefusedError

CONFIG = LogConfig(segment_bytes=3 * len(idempotent(0, 2)))
PRODUCER_IDS = range(5)


class Replica:
    def __init__(self) -> None:
        self.storage = SimulatedStorage()
        self.owner = Owner(self.storage).open(CONFIG)
        self.log = self.owner.log(config=CONFIG)
        self.owner.directory.checkpoint()
        self.owner.settle()

    def trim(self, offset: int) -> None:
        self.owner.settle()
        self.log.advance_high_watermark(offset)
        self.log.delete_records_before(offset)
        self.owner.settle()

    def fail_power(self, seed: int) -> None:
        self.storage.crash(Random(seed))
        self.owner = Owner(self.storage).open(CONFIG)
        self.log = self.owner.directory.logs[TOPIC_ID, 0]

    def offsets_of_retries(self, producer_ids=PRODUCER_IDS) -> list[int]:
        return [send(self.log, idempotent(0, 2, producer_id=producer_id)).base_offset for producer_id in producer_ids]


@pytest.fixture
def leader():
    """Each producer has written one batch of two records."""
    made = Replica()
    assert made.offsets_of_retries() == [0, 2, 4, 6, 8]
    made.owner.settle()
    made.log.advance_high_watermark(10)
    return made


def finished(steps) -> bytes:
    while True:
        try:
            next(steps)
        except StopIteration as end:
            return end.value


def emptied_at(offset: int) -> Replica:
    follower = Replica()
    follower.log.truncate_fully_and_start_at(offset)
    assert lacks_producers(follower.log)
    return follower


@pytest.mark.parametrize("loses_power", [False, True])
@pytest.mark.parametrize("start_offset", range(1, 11))
def test_s13_a_copy_knows_every_producer_wherever_the_leaders_log_starts(leader, start_offset, loses_power):
    """An odd start lies within a batch."""
    leader.trim(start_offset)
    follower = emptied_at(start_offset)
    adopt_producers(follower.log, finished(producers_before(leader.log, start_offset)))
    while follower.log.log_end_offset < 10:
        copied = leader.log.read(follower.log.log_end_offset, max_bytes=1000, upper_offset=10)
        follower.log.append_replicated(copied.data, now_ms=0)
    follower.owner.settle()
    if loses_power:
        follower.fail_power(start_offset)
    assert follower.offsets_of_retries() == [0, 2, 4, 6, 8]
    assert [entry.batch_count for entry in map(follower.log.known_producers().entries.get, PRODUCER_IDS)] == [1] * 5


@pytest.mark.parametrize("loses_power", [False, True])
@pytest.mark.parametrize("start_offset", [2, 6, 8])
def test_s13_a_truncation_to_the_start_keeps_the_producers_before_it(leader, start_offset, loses_power):
    leader.trim(start_offset)
    leader.log.truncate_to(start_offset)
    if loses_power:
        leader.fail_power(start_offset)
    kept_ids = range(start_offset // 2)
    assert leader.offsets_of_retries(kept_ids) == list(range(0, start_offset, 2))
    assert leader.log.log_end_offset == start_offset
    assert not send(leader.log, idempotent(0, 2, producer_id=4)).is_duplicate


def test_s13_producers_that_were_not_stored_are_still_lacking(leader):
    follower = emptied_at(4)
    follower.storage.fail("pwrite", errno.ENOSPC, path="snapshot")
    with pytest.raises(RefusedError):
        adopt_producers(follower.log, finished(producers_before(leader.log, 4)))
    assert lacks_producers(follower.log)


def test_a_replay_that_a_trim_has_overtaken_is_kept_for_the_next_request(leader):
    leader.trim(2)
    steps = producers_before(leader.log, 2)
    next(steps)
    leader.trim(4)
    finished(steps)
    leader.owner.directory.checkpoint()
    leader.owner.settle()
    assert 2 in snapshots(leader.storage)


@pytest.mark.parametrize("loses_power", [False, True])
def test_s13_a_copy_that_has_no_records_yet_passes_its_producers_on(leader, loses_power):
    leader.trim(10)
    follower = emptied_at(10)
    adopt_producers(follower.log, finished(producers_before(leader.log, 10)))
    if loses_power:
        follower.fail_power(0)
    next_follower = emptied_at(10)
    adopt_producers(next_follower.log, finished(producers_before(follower.log, 10)))
    assert next_follower.offsets_of_retries() == [0, 2, 4, 6, 8]


def test_s13_a_copy_that_loses_power_at_any_step_has_the_producers_or_asks_again(leader):
    leader.trim(10)
    snapshot = finished(producers_before(leader.log, 10))

    def begin_copy(follower: Replica) -> None:
        follower.log.truncate_fully_and_start_at(10)
        adopt_producers(follower.log, snapshot)

    undisturbed = Replica()
    undisturbed.storage.calls.clear()
    begin_copy(undisturbed)
    operations = [operation for operation, _ in undisturbed.storage.calls]
    outcomes = set()
    for step, operation in enumerate(operations):
        follower = Replica()
        follower.storage.fail(operation, errno.EIO, after=operations[:step].count(operation))
        with suppress(OSError, RefusedError):
            begin_copy(follower)
        follower.fail_power(step)
        if not follower.log.log_start_offset:
            outcomes.add("not begun")
        elif lacks_producers(follower.log):
            outcomes.add("asks")
        else:
            assert follower.offsets_of_retries() == [0, 2, 4, 6, 8], step
            outcomes.add("knows")
    assert outcomes == {"not begun", "asks", "knows"}
