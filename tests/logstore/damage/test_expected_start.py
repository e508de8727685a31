"""A log's stored start expects a segment, and no deletion by the node itself looks like the loss of one (S18, S34)."""

import errno
from contextlib import suppress
from itertools import count
from random import Random
from unittest.mock import patch

import pytest

from logstore.files.checkpoints import RECOVERY_POINT_FILE, parse_checkpoint, render_checkpoint
from logstore.shortening import CLOCK_SLACK_MS, is_retained
from tests.logstore.damage.four_segments import CONFIGS, RETENTION_MS, Four, each_config
from tests.logstore.harness.cleaning_harness import commit
from tests.logstore.harness.damaged_logs import records_around_damage
from tests.logstore.harness.owner import copied
from wire.errors import RefusedError


def refuse_checkpoints(four: Four) -> None:
    four.storage.fail("pwrite", errno.ENOSPC, path="checkpoint", times=1000)


def expire_two(four: Four) -> None:
    four.owner.expire(9_001 + RETENTION_MS)


def expire_without_space(four: Four) -> None:
    refuse_checkpoints(four)
    expire_two(four)


def expire_without_inodes(four: Four) -> None:
    four.storage.fail("open", errno.ENOSPC, path=".start")
    expire_without_space(four)


DELETIONS = {
    "retention": expire_two,
    "retention without space": expire_without_space,
    "retention without inodes": expire_without_inodes,
    "a trim": lambda four: four.log.delete_records_before(12),
    "a trim of everything": lambda four: four.log.delete_records_before(20),
    "a skip to the leader's start": lambda four: four.log.truncate_fully_and_start_at(50),
}


@pytest.mark.sampled(2)
@pytest.mark.parametrize("is_power_failure", [False, True], ids=["kill", "power failure"])
@pytest.mark.parametrize("delete", DELETIONS.values(), ids=DELETIONS)
def test_a_crash_at_any_call_of_a_deletion_leaves_no_gap(delete, is_power_failure):
    for calls_count in count():
        four = Four()
        has_finished = run_until_call(four, delete, calls_count)
        four.storage.crash(Random(calls_count)) if is_power_failure else four.storage.kill()
        four.start()
        assert four.log.damaged_from is None, calls_count
        if has_finished:
            assert calls_count > 10
            break


def run_until_call(four: Four, delete, calls_count: int) -> bool:
    """Let the process die after so many calls to the disk. Return whether the deletion has finished before."""
    enter = four.storage._enter
    four.storage.calls.clear()

    def enter_or_die(operation: str, path: str) -> None:
        if len(four.storage.calls) >= calls_count:
            raise SystemExit
        enter(operation, path)

    with patch.object(four.storage, "_enter", enter_or_die), suppress(SystemExit):
        delete(four)
        four.owner.settle()
        return True
    return False


@pytest.mark.parametrize("delete", [expire_two, expire_without_space, DELETIONS["a trim"]])
def test_s18_the_first_segment_that_a_deletion_has_left_is_expected(delete):
    four = Four()
    delete(four)
    four.stop("crash")
    four.storage.unlink(four.log.segments[0].time_index.path)
    lost = four.damage("removed", 2)
    four.start()
    assert four.lost_offsets() == list(lost)


def test_the_mark_of_an_unstored_start_stays_until_a_checkpoint_has_that_start():
    four = Four()
    expire_without_space(four)
    for _ in range(2):
        four.stop("crash")
        four.start()
        assert (four.log.log_start_offset, four.log.gaps) == (10, ())
    four.stop("clean stop")
    four.start()
    assert four.storage.paths(".start") == []


def test_a_log_that_is_emptied_loses_its_marks():
    four = Four()
    expire_without_space(four)
    four.storage.forget_faults(errno.ENOSPC)
    four.log.truncate_fully_and_start_at(0)
    assert four.storage.paths(".start") == []


def test_a_backdated_batch_counts_as_retained_while_an_earlier_record_does():
    four = Four()
    four.append(0)
    assert is_retained(four.log, 20, RETENTION_MS - CLOCK_SLACK_MS + 19_000)
    assert not is_retained(four.log, 20, RETENTION_MS - CLOCK_SLACK_MS + 19_001)


def test_a_checkpoint_of_0_11_0_expects_nothing_because_that_release_leaves_no_mark():
    four = Four()
    four.stop("crash")
    (path,) = four.storage.paths(RECOVERY_POINT_FILE)
    (line,) = parse_checkpoint(bytes(four.storage.file(path).live))
    four.put_back(path, render_checkpoint([" ".join(line.split()[:8])]))
    four.damage("removed with its indexes", 0)
    four.start()
    assert (four.log.log_start_offset, four.log.gaps) == (5, ())


def test_a_follower_whose_first_batch_follows_a_hole_has_no_gap():
    four = Four(CONFIGS["compacted"])
    four.log.truncate_fully_and_start_at(0)
    four.log.append_replicated(copied(range(2**32, 2**32 + 1)), now_ms=0)
    commit(four.owner, four.log)
    four.stop("crash")
    four.start()
    assert four.log.gaps == ()


def test_s19_a_false_gap_stops_neither_writes_nor_the_freeing_of_a_full_disk():
    """The disk has refused even the mark, and the stored recovery point lies in the deleted segments."""
    four = Four()
    refuse_checkpoints(four)
    for number in (20, 21):
        four.append(number)
        four.log.roll()
    commit(four.owner, four.log)
    four.owner.expire(20_001 + RETENTION_MS)
    four.stop("crash")
    four.storage.unlink(*four.storage.paths(".start"))
    four.start()
    assert four.lost_offsets() == list(range(21))
    four.append(22)
    commit(four.owner, four.log)
    four.log.disk.is_full = True
    four.owner.expire(21_001 + RETENTION_MS)
    assert four.log.log_start_offset == 0, "another replica may have these records"
    four.log.note_lost(four.log.gaps[0], is_lost=True)
    four.owner.expire(21_000 + RETENTION_MS)
    assert four.log.log_start_offset == 0
    four.owner.expire(21_001 + RETENTION_MS)
    assert (four.log.log_start_offset, four.log.gaps) == (22, ())


@each_config
@pytest.mark.parametrize("index", [0, 1])
def test_one_of_two_removed_files_that_is_put_back_is_read_again(config, index):
    four = Four(config)
    four.stop("crash")
    content = bytes(four.storage.file(four.paths[index]).live)
    lost = [four.damage("removed with its indexes", removed) for removed in (0, 1)]
    four.start()
    four.stop("clean stop")
    four.storage.close(four.storage.open(four.paths[index], create=True))
    four.put_back(four.paths[index], content)
    four.start()
    assert records_around_damage(four.log) == [*lost[index], *range(10, 20)]
    assert four.lost_offsets() == list(lost[1 - index])


@pytest.mark.parametrize("is_copy", [False, True], ids=["an empty file", "a copy"])
def test_s18_a_running_log_stops_within_a_second_of_a_write_into_a_replaced_file(is_copy):
    four = Four()
    path = four.paths[3]
    content = bytes(four.storage.file(path).live)
    four.storage.rename(path, f"{path}.1")
    four.storage.close(four.storage.open(path, create=True))
    four.put_back(path, content if is_copy else b"")
    four.append(20)
    four.owner.directory.tick(1000)
    with pytest.raises(RefusedError, match="damaged from offset 15"):
        four.append(21)
