"""L4: a disk is judged over seconds and not by one sync, and waits longer for its return after each relapse."""

import pytest

from broker.disks.sync_times import FORGIVEN_AFTER_MS, SyncTimes


class Disk:
    def __init__(self):
        self.times, self.now_ms, self.wants_probe = SyncTimes(), 0, False

    def tick(self, *took_ms, unfinished_ms=None, after_ms=1000, is_compared=False):
        self.now_ms += after_ms
        for sync_ms in took_ms:
            self.times.on_synced(sync_ms)
        self.wants_probe = self.times.tick(self.now_ms, unfinished_ms=unfinished_ms, is_compared=is_compared)
        return self.times.is_slow

    def seconds_until(self, *, is_slow, sync_ms):
        return next(seconds for seconds in range(1, 4000) if self.tick(sync_ms) == is_slow)


def test_ten_seconds_over_half_a_second_are_slow_also_with_a_lucky_second():
    disk = Disk()
    assert [disk.tick(sync_ms) for sync_ms in (600, 600, 3, *[600] * 7)] == [False] * 9 + [True]
    assert disk.times.sync_ms == 600


@pytest.mark.parametrize("pattern_ms", [(500,), (2, 9000), (900,) * 9 + (2,) * 9])
def test_a_hard_disk_and_one_with_bad_moments_are_not_slow(pattern_ms):
    disk = Disk()
    assert not any(disk.tick(sync_ms) for sync_ms in pattern_ms * 20)


def test_a_paused_process_has_no_slow_disk_but_a_loop_that_waits_for_the_disk_again_and_again_has():
    paused, waiting = Disk(), Disk()
    assert not any([paused.tick(2), paused.tick(60_000, after_ms=60_000), paused.tick(), paused.tick(2)])
    assert [waiting.tick(1500, after_ms=3000) for _ in range(4)] == [False, False, False, True]


def test_a_sync_that_has_not_returned_counts_beside_fast_ones():
    disk = Disk()
    assert [disk.tick(1, unfinished_ms=1000 * seconds) for seconds in range(1, 11)] == [False] * 9 + [True]
    assert not disk.wants_probe


def test_an_idle_disk_gets_probes_only_while_it_is_in_doubt_or_compared():
    disk = Disk()
    for _ in range(3):
        disk.tick(2)
    assert (disk.times.sync_ms, disk.wants_probe) == (2, False)
    disk.tick()
    assert (disk.times.sync_ms, disk.wants_probe) == (None, False)
    disk.tick(is_compared=True)
    assert disk.wants_probe
    for sync_ms in (1500, *[2] * 9):
        disk.tick(sync_ms)
        assert disk.wants_probe
    disk.tick(2)
    assert not disk.wants_probe


def test_the_wait_doubles_with_each_relapse_up_to_half_an_hour_and_is_forgiven_after_an_hour():
    disk, waits_s = Disk(), []
    for pause_ms in (*[1000] * 10, FORGIVEN_AFTER_MS):
        disk.tick(2, after_ms=pause_ms)
        assert disk.seconds_until(is_slow=True, sync_ms=1500) == 10
        disk.tick(2)
        assert (disk.times.sync_ms, disk.times.well_in_ms) >= (1500, 10_000)
        waits_s.append(disk.seconds_until(is_slow=False, sync_ms=2) - 6)  # seven seconds until the window is clean
    assert waits_s == [10, 20, 40, 80, 160, 320, 640, 1280, 1800, 1800, 10]
