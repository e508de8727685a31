"""A segment file that is missing, emptied or shortened is damage, and moves no log's start (S18, S21, S28)."""

from dataclasses import replace
from random import Random
from unittest.mock import patch

import pytest

from logstore.log.leader_epochs import FILE_NAME as EPOCHS_FILE
from logstore.log.leader_epochs import EpochScan, EpochStart, LeaderEpochs
from logstore.log.truncation import truncate_damaged_end
from logstore.log_answers import AwaitedRepairError, DamagedRangeError
from tests.logstore.damage.four_segments import CONFIGS, RETENTION_MS, Four, each_config
from tests.logstore.damage.repairs import give_up, scrub_log
from tests.logstore.harness.cleaning_harness import clean, commit, read_keyed
from tests.logstore.harness.damaged_logs import flip, records_around_damage, truncate_file
from tests.logstore.harness.owner import copied
from tests.logstore.harness.transaction_harness import committed_values, end, send
from wire.errors import RefusedError

each_stop = pytest.mark.parametrize("stop", ["clean stop", "crash"])
each_reason_to_scan = pytest.mark.parametrize("reason", ["no recovery points", "no last records"])


DAMAGE = ["removed", "removed with its indexes", "emptied", "shortened", "torn"]


def each_noticed_damage(test):
    """All files of a segment that vanish around a crash leave no trace in the middle of a compacted log."""
    cases = [
        pytest.param(config, stop, how, index, id=f"{kind}-{stop}-{how}-{index}")
        for kind, config in CONFIGS.items()
        for stop in ("clean stop", "crash")
        for how in DAMAGE
        for index in (0, 1)
        if (stop, how) != ("crash", "removed with its indexes") or (kind, index) != ("compacted", 1)
    ]
    return pytest.mark.parametrize(("config", "stop", "how", "index"), cases)(test)


@each_noticed_damage
def test_s18_lost_offsets_are_a_gap_for_every_later_start(config, stop, how, index):
    four = Four(config)
    four.stop(stop)
    lost = four.damage(how, index)
    for next_stop in ("crash", "clean stop", "crash"):
        four.start()
        assert (four.log.log_start_offset, four.log.stopped_from) == (0, None)
        assert records_around_damage(four.log) == [offset for offset in range(20) if offset not in lost]
        assert four.lost_offsets() == [*lost]
        four.stop(next_stop)


@each_noticed_damage
def test_s21_retention_deletes_no_young_record_beside_lost_offsets_and_passes_them_later(config, stop, how, index):
    four = Four(config)
    four.stop(stop)
    lost = four.damage(how, index)
    four.start()
    four.owner.expire(1000 * lost[-1] + RETENTION_MS)
    assert four.log.log_start_offset <= 5 * index
    four.owner.expire(14_001 + RETENTION_MS if how.startswith(("removed", "emptied")) else 90_001 + RETENTION_MS)
    assert four.log.log_start_offset >= 15
    assert four.log.damaged_from is None


@each_config
@pytest.mark.parametrize("index", [0, 1])
@pytest.mark.parametrize("how", ["removed", "emptied", "shortened", "torn"])
@each_reason_to_scan
@pytest.mark.parametrize("is_trimmed", [False, True], ids=["whole", "trimmed to the damage"])
def test_s21_lost_offsets_do_not_count_as_trimmed_after_a_scan_of_the_whole_log(config, index, how, reason, is_trimmed):
    four = Four(config)
    start_offset = 5 * index + 3 if is_trimmed else 0
    four.log.delete_records_before(start_offset)
    four.stop("crash")
    lost = four.damage(how, index)
    four.force_scan(reason)
    four.start()
    four.owner.expire(four.storage.now_ms)
    assert (four.log.log_start_offset, four.lost_offsets()) == (start_offset, [*lost])
    with pytest.raises((AwaitedRepairError, DamagedRangeError)):
        four.log.read(lost[-1], max_bytes=1000, upper_offset=15)


@each_config
@pytest.mark.parametrize("how", ["removed", "emptied", "shortened", "torn"])
@each_reason_to_scan
@pytest.mark.parametrize("indexes", [(0,), (1,), (2,), (0, 1), (0, 2), (0, 1, 2)], ids=str)
def test_s18_lost_offsets_keep_the_leader_epochs_by_which_a_repair_knows_their_batches(config, how, reason, indexes):
    for epoch_batches in (1, 3, 4, 7, 20):
        four = Four(config, epoch_batches)
        four.stop("crash")
        for index in indexes:
            four.damage(how, index)
        four.force_scan(reason)
        for _ in range(2):
            four.start()
            epochs = [four.log.leader_epochs.epoch_for(offset) for offset in range(15)]
            assert epochs == [offset // epoch_batches for offset in range(15)]
            four.stop("crash")


@pytest.mark.parametrize("stale", [[(0, 0)], [(0, 0), (1, 4), (9, 7)]], ids=["too low", "too high"])
def test_s4_the_batches_around_lost_offsets_overrule_a_stale_file_of_epochs(stale):
    four = Four(epoch_batches=4)
    four.stop("crash")
    lost = four.damage("emptied", 1)
    four.put_back(*four.storage.paths(EPOCHS_FILE), LeaderEpochs([EpochStart(*one) for one in stale]).render())
    four.force_scan("no recovery points")
    four.start()
    intact = [offset for offset in range(20) if offset not in lost]
    assert [*map(four.log.leader_epochs.epoch_for, intact)] == [offset // 4 for offset in intact]


@each_config
@pytest.mark.parametrize("how", ["emptied", "shortened"])
@each_reason_to_scan
def test_s18_a_crash_after_a_scan_has_rebuilt_the_indexes_does_not_lose_the_evidence(config, how, reason):
    four = Four(config)
    four.stop("crash")
    lost = four.damage(how, 1)
    four.force_scan(reason)
    with patch.object(EpochScan, "end", side_effect=SystemExit), pytest.raises(SystemExit):
        four.start()
    four.storage.kill()
    four.start()
    assert four.lost_offsets() == [*lost]


@each_config
def test_retention_leaves_an_emptied_segment_alone_that_has_become_the_last(config):
    four = Four(config)
    four.stop("crash")
    four.damage("emptied", 0)
    four.start()
    four.stop("crash")
    for index in (1, 2, 3):
        four.damage("removed", index)
    four.start()
    four.owner.expire(four.storage.now_ms)
    assert (four.log.log_start_offset, four.log.stopped_from) == (0, 0)


@each_config
@pytest.mark.parametrize("how", DAMAGE[:3])
def test_a_full_disk_neither_stops_the_start_nor_loses_the_evidence(config, how):
    four = Four(config)
    four.stop("clean stop")
    lost = four.damage(how, 0)
    four.storage.free = 0
    for _ in range(2):
        four.start()
        assert four.lost_offsets() == [*lost]
        four.stop("crash")


def test_a_power_failure_after_the_start_does_not_lose_the_evidence():
    four = Four(CONFIGS["compacted"])
    four.stop("clean stop")
    lost = four.damage("removed with its indexes", 0)
    four.start()
    four.stop("crash")
    four.damage("emptied", 0)  # the byte that replaces the file was not synced
    four.start()
    assert four.lost_offsets() == [*lost]


@each_config
@pytest.mark.parametrize("how", DAMAGE)
@pytest.mark.parametrize("batches", [5, 4], ids=["whole", "an older copy"])
def test_a_file_that_is_put_back_is_read_again(config, how, batches):
    four = Four(config)
    four.stop("clean stop")
    content = bytes(four.storage.file(four.paths[1]).live)
    four.damage(how, 1)
    four.start()
    four.stop("clean stop")
    four.put_back(four.paths[1], content[: batches * four.batch_bytes])
    for _ in range(2):
        four.start()
        assert records_around_damage(four.log) == [*range(5 + batches), *range(10, 20)]
        assert four.lost_offsets() == [*range(5 + batches, 10)]
        assert bool(four.storage.paths("damaged-ranges")) == (batches < 5)
        four.stop("crash")


def test_t1_a_file_that_is_put_back_without_its_indexes_reveals_no_aborted_record():
    four = Four()
    send(four.log, 1, b"aborted")
    end(four.log, 1, commits=False)
    four.log.roll()
    commit(four.owner, four.log)
    four.stop("clean stop")
    content = bytes(four.storage.file(four.paths[3]).live)
    four.damage("removed with its indexes", 3)
    four.start()
    four.stop("clean stop")
    four.put_back(four.paths[3], content)
    four.start()
    assert committed_values(four.log) == [b"value"] * 20


def test_a_sole_replica_takes_writes_without_its_oldest_files_and_can_accept_the_loss():
    four = Four()
    four.stop("clean stop")
    for index in (0, 1):
        four.damage("removed with its indexes", index)
    four.start()
    four.append(20)
    while four.log.gaps:
        give_up(four.owner, four.log)
    assert [offset for offset, _, _ in read_keyed(four.log)] == [*range(10, 21)]
    four.owner.expire(14_001 + RETENTION_MS)
    assert four.log.log_start_offset == 15


@each_stop
def test_a_removed_first_segment_is_missed_only_from_the_logs_start_on(stop):
    four = Four()
    four.log.delete_records_before(7)
    four.stop(stop)
    four.damage("removed", 1)
    four.start()
    assert (four.log.log_start_offset, records_around_damage(four.log)) == (7, [*range(10, 20)])
    assert four.log.damaged_from is not None


@each_config
@each_stop
@pytest.mark.parametrize("base_offset", [7, 17, 25])
def test_an_index_that_an_earlier_release_has_left_behind_is_no_evidence(config, stop, base_offset):
    four = Four(config)
    four.stop(stop)
    four.storage.close(four.storage.open(f"{four.log.folder}/{base_offset:020d}.timeindex", create=True))
    four.start()
    assert (records_around_damage(four.log), four.log.gaps) == ([*range(20)], ())


@each_stop
def test_segments_that_compaction_has_emptied_or_shortened_are_no_damage(stop):
    four = Four(replace(CONFIGS["compacted"], segment_bytes=100, retention_ms=-1))
    for number in (0, 1, 2, 3, 4, 8, 9, 30, 31):
        four.append(number)
    commit(four.owner, four.log)
    assert clean(four.log)
    kept = read_keyed(four.log)
    four.stop(stop)
    four.start()
    scrub_log(four.log)
    assert (read_keyed(four.log), four.log.gaps) == (kept, ())


def test_index_entries_of_batches_that_were_never_synced_are_no_evidence():
    """A follower loses them in a power failure, and its leader has compacted them when it fetches again."""
    four = Four(CONFIGS["compacted"])
    for number in (20, 21, 22):
        four.append(number)
    four.log.flush_indexes()
    four.storage.kill()
    truncate_file(four.storage, four.paths[3], 5 * four.batch_bytes)
    four.config = replace(four.config, segment_bytes=5 * four.batch_bytes)
    four.start()
    four.log.append_replicated(copied(range(30, 31)), now_ms=0)
    four.stop("crash")
    four.start()
    assert (len(four.log.segments), four.log.gaps) == (5, ())


def test_a_list_from_before_a_crash_is_no_evidence():
    """Retention on a full disk stores neither the new start nor a new list."""
    four = Four()
    four.stop("clean stop")
    four.start()
    four.storage.free = 0
    four.owner.expire(9_001 + RETENTION_MS)
    four.stop("crash")
    four.start()
    assert (four.log.log_start_offset, four.log.gaps) == (10, ())


@each_config
def test_s18_a_running_log_stops_within_a_second_of_a_write_into_a_removed_file(config):
    four = Four(config)
    four.storage.unlink(four.paths[3])
    four.append(20)
    four.owner.directory.tick(1000)
    four.owner.settle()
    assert (four.log.stopped_from, four.log.durable_end_offset) == (15, 20)
    with pytest.raises(RefusedError, match="damaged from offset 15"):
        four.append(21)
    four.log.truncate_fully_and_start_at(0, destination="cut-tails/copy")  # as before a whole copy
    assert (four.log.stopped_from, four.owner.failures) == (None, [])


@each_config
@pytest.mark.parametrize("noticed_by", ["retention", "a reader"])
def test_s18_a_closed_segment_that_is_removed_from_a_running_log_becomes_a_gap(config, noticed_by):
    four = Four(config)
    lost = four.damage("removed with its indexes", 0)
    if noticed_by == "retention":
        list(four.owner.directory.prepare_retention(0))
    else:
        four.log.segments[0].close()
        with pytest.raises(AwaitedRepairError):
            records_around_damage(four.log)
    with pytest.raises(DamagedRangeError):
        four.log.read(0, max_bytes=1, upper_offset=20)
    four.append(20)
    four.stop("crash")
    four.start()
    assert (four.log.log_start_offset, four.lost_offsets()) == (0, [*lost])


@pytest.mark.parametrize("passed_by", ["retention", "an accepted loss"])
def test_a_running_log_gets_past_removed_files_whose_indexes_it_has_read(passed_by):
    four = Four()
    four.stop("clean stop")
    four.start()
    for index in (0, 1):
        four.log.read(5 * index + 3, max_bytes=1, upper_offset=20)
        four.damage("removed with its indexes", index)
    list(four.owner.directory.prepare_retention(0))
    if passed_by == "retention":
        four.owner.expire(14_001 + RETENTION_MS)
    else:
        for _ in range(2):
            give_up(four.owner, four.log)
    assert (four.log.gaps, four.owner.failures) == ((), [])


@pytest.mark.parametrize("first", ["intact", "lost before"])
def test_retention_neither_fails_the_disk_nor_moves_the_start_of_a_log_without_any_file(first):
    four = Four()
    four.stop("clean stop")
    if first == "lost before":
        four.damage("removed", 0)
    four.start()
    for index in range(4):
        four.damage("removed", index)
    list(four.owner.directory.prepare_retention(0))
    four.owner.expire(1 + RETENTION_MS)
    assert (four.log.log_start_offset, four.log.stopped_from, four.owner.failures) == (0, 15, [])


def test_a_listing_that_skips_a_file_destroys_nothing(monkeypatch):
    four = Four()
    monkeypatch.setattr(four.storage, "list_directory", lambda _: [])
    list(four.owner.directory.prepare_retention(0))
    assert records_around_damage(four.log) == [*range(20)]


@each_config
@pytest.mark.parametrize("is_open", [True, False], ids=["open", "closed"])
def test_s18_a_running_log_that_gives_up_its_removed_end_writes_into_a_new_file(config, is_open):
    four = Four(config)
    four.damage("removed with its indexes", 3)
    if not is_open:
        four.log.segments.active.close()
    list(four.owner.directory.prepare_retention(0))
    truncate_damaged_end(four.log, "set-aside/damaged")
    assert any("set-aside" in path for path in four.storage.paths(".log")) == is_open
    four.append(20)
    commit(four.owner, four.log)
    four.storage.crash(Random(0))
    four.start()
    assert (records_around_damage(four.log), four.log.damaged_from) == ([*range(16)], None)


@each_stop
@pytest.mark.parametrize("how", ["flipped", "removed", "emptied"])
def test_s28_trimmed_records_stay_deleted_without_the_file_of_starts(stop, how):
    four = Four()
    four.log.delete_records_before(7)
    four.stop(stop)
    (path,) = four.storage.paths("log-start-offset-checkpoint")
    if how == "flipped":
        flip(four.storage, path, Random(stop).randrange(len(four.storage.file(path).live)))
    else:
        four.storage.unlink(path) if how == "removed" else truncate_file(four.storage, path, 0)
    four.start()
    assert four.log.log_start_offset == 7


def test_a_search_by_time_waits_for_a_gap_and_points_at_a_lost_one():
    four = Four()
    four.stop("clean stop")
    four.damage("removed", 1)
    four.start()

    def search(time_ms: int, **options) -> int:
        return four.log.offset_for_timestamp(time_ms, upper_offset=20, **options).offset

    assert search(3_500) == 4
    with pytest.raises(AwaitedRepairError):
        search(12_000)
    assert [search(time_ms, awaits_repair=False) for time_ms in (7_000, 10_000, 11_500)] == [5, 10, 12]
