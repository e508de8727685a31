"""Damage that is harder than a flipped bit: whole sectors, other versions of a batch, and a log's end (S18, T1)."""

import contextlib
from random import Random

import pytest

from logstore.damage_repair import Refill, VersionCheck, own_batches, truncate_damaged_end
from logstore.log_answers import DamagedRangeError
from logstore.log_config import LogConfig
from logstore.repair import rewrite
from tests.logstore.damage.repaired_logs import Damaged, twelve
from tests.logstore.damage.repairs import scrub_log
from tests.logstore.harness.cleaning_harness import append_keyed, clean, commit, read_keyed
from tests.logstore.harness.damaged_logs import BATCH_BYTES, flip, records_around_damage, truncate_file
from tests.logstore.harness.fragile_storage import PowerFailureError
from tests.logstore.harness.owner import append, copied
from tests.logstore.harness.transaction_harness import committed_values, end, send
from wire.errors import RefusedError

COMPACTED = LogConfig.from_topic_configs({"cleanup.policy": "compact", "delete.retention.ms": "0"})


def overwrite(damaged, position, data):
    file = damaged.storage.file(damaged.path)
    file.live[position : position + len(data)] = data
    file.sync()


def batches_of(donor, offset, next_offset):
    """Return what a replica with the log `donor` supplies, one batch at a time."""
    try:
        found = donor.read(offset, max_bytes=1, upper_offset=next_offset)
    except DamagedRangeError as damaged:
        return None, min(damaged.next_offset, next_offset)
    return own_batches(donor, bytes(found.data)), found.next_offset


def refill(damaged, donor):
    gap = damaged.log.gaps[0]
    work = Refill(damaged.log, gap)
    while work.copy():
        if work.is_waiting:
            work.supply(*batches_of(donor, work.offset, gap.next_offset))
    damaged.owner.settle()
    work.replace("set-aside/damaged")


@pytest.mark.parametrize("seed", range(6))
def test_s18_swapped_sectors_cost_only_their_own_batches(seed):
    damaged = Damaged(lambda log: log.append_replicated(copied(range(100)), now_ms=0))
    first = Random(seed).randrange(1, 5) * 512
    second = first + Random(-seed).randrange(3, 9) * 512
    overwrite(damaged, first, damaged.intact[second : second + 512])
    overwrite(damaged, second, damaged.intact[first : first + 512])
    now = damaged.storage.file(damaged.path).live
    spans = {offset: slice(at, at + BATCH_BYTES) for offset, at in damaged.positions.items()}
    if seed % 2:
        scrub_log(damaged.log)
    assert records_around_damage(damaged.log) == [
        one for one, span in spans.items() if now[span] == damaged.intact[span]
    ]
    assert damaged.repair()
    assert damaged.repair()
    assert records_around_damage(damaged.log) == list(range(100))


def test_s18_a_compacted_batch_fits_if_it_differs_only_in_zeroed_sectors():
    def compacted(value):
        def fill(log):
            for number in range(30):
                append_keyed(log, [(b"%02d" % number, value * 40), (b"newest", b"x")])
            log.roll()
            append_keyed(log, [(b"z", b"z")])

        damaged = Damaged(fill, COMPACTED)
        clean(damaged.log)
        return damaged, bytes(damaged.storage.file(damaged.path).live)

    (damaged, own), (_, other) = compacted(b"a"), compacted(b"b")
    overwrite(damaged, 1024, bytes(512))
    scrub_log(damaged.log)
    span = slice(damaged.log.gaps[0].position, damaged.log.gaps[0].end_position)
    assert (damaged.repair(other[span]), damaged.repair(own[span])) == (False, True)


def test_s18_a_refill_survives_a_power_failure_at_any_step_and_leaves_only_what_the_donor_lacks():
    donor = Damaged(twelve)
    donor.flip(3, 6)
    for changes in range(0, 1_000, 3):
        damaged, is_done = Damaged(twelve), False
        damaged.flip(3, 4, 5, 6)
        damaged.storage.changes_left = changes
        with contextlib.suppress(PowerFailureError):
            is_done = refill(damaged, donor.log) is None
        damaged.restart(changes)
        scrub_log(damaged.log)
        if not is_done and len(damaged.log.gaps) == 1:
            refill(damaged, donor.log)
        assert [(gap.offset, gap.next_offset) for gap in damaged.log.gaps] == [(3, 4), (6, 7)]
        assert records_around_damage(damaged.log) == [0, 1, 2, 4, 5, *range(7, 12)]
        if is_done:
            break
    assert is_done


def test_s19_a_rewrite_stops_when_clients_take_the_space_that_it_has_counted_on(monkeypatch):
    monkeypatch.setattr(rewrite, "STEP_BYTES", BATCH_BYTES)
    damaged = Damaged(twelve)
    damaged.flip(9)
    work = Refill(damaged.log, damaged.log.gaps[0])
    assert work.copy()
    monkeypatch.setattr(damaged.storage, "free_bytes", lambda _: damaged.log.disk.reserved_bytes + BATCH_BYTES)
    with pytest.raises(RefusedError, match="free space"):
        work.copy()


def aborted_then_committed(log):
    send(log, 7, (b"a", b"aborted"))
    send(log, 7, (b"b", b"aborted"))
    end(log, 7, commits=False)
    send(log, 7, (b"c", b"committed"))
    end(log, 7, commits=True)
    log.roll()
    append_keyed(log, [(b"z", b"z")])


def passes(damaged, donor):
    check = VersionCheck(damaged.log, damaged.log.gaps[0])
    while check.needs_more:
        check.add(*batches_of(donor.log, check.offset, check.span.next_offset))
    return check.has_passed


def without_aborted_transaction():
    damaged = Damaged(aborted_then_committed, COMPACTED)
    for now_ms in (10**6, 10**7, 10**8):
        clean(damaged.log, now_ms=now_ms)
    damaged.positions = {head.base_offset: head.position for head in damaged.log.segments[0].heads(0, 0)}
    assert 2 not in damaged.positions
    return damaged


@pytest.mark.parametrize("offset", range(5))
def test_t1_a_version_with_all_markers_takes_the_place_of_any_batch(offset):
    damaged, donor = Damaged(aborted_then_committed, COMPACTED), Damaged(aborted_then_committed, COMPACTED)
    damaged.flip(offset)
    assert passes(damaged, donor)
    refill(damaged, donor.log)
    damaged.restart()
    assert committed_values(damaged.log) == [b"committed", b"z"]


def test_t1_a_version_without_the_marker_of_an_open_transaction_is_not_used():
    damaged = Damaged(aborted_then_committed, COMPACTED)
    damaged.flip(2)
    assert not passes(damaged, without_aborted_transaction())


def test_t1_a_version_whose_marker_this_log_has_lost_is_not_used():
    damaged = Damaged(aborted_then_committed, COMPACTED)
    damaged.flip(0, 2)
    assert not passes(damaged, Damaged(aborted_then_committed, COMPACTED))


def test_a_less_compacted_version_is_cleaned_again():
    def fill(log):
        append_keyed(log, [(b"a", b"old"), (b"b", b"kept")])
        append_keyed(log, [(b"a", b"new")])
        log.roll()
        append_keyed(log, [(b"z", b"z")])

    damaged = Damaged(fill, COMPACTED)
    clean(damaged.log)
    damaged.flip(0)
    refill(damaged, Damaged(fill, COMPACTED).log)
    assert [one[0] for one in read_keyed(damaged.log)] == [0, 1, 2, 3]
    commit(damaged.owner, damaged.log)
    clean(damaged.log)
    assert [one[0] for one in read_keyed(damaged.log)] == [1, 2, 3]


def uncleaned_and_cleaned():
    """Return a log that was never compacted and has lost the offsets 1 to 4, and a donor without offset 2."""

    def fill(log):
        for key in (b"a", b"b", b"old", b"c", b"d", b"old"):
            append_keyed(log, [(key, b"value")])
        log.roll()
        append_keyed(log, [(b"z", b"z")])

    damaged, donor = Damaged(fill), Damaged(fill, COMPACTED)
    clean(donor.log)
    damaged.flip(1, 2, 3, 4)
    return damaged, donor.log


def test_s25_another_version_is_readable_in_a_log_that_has_only_just_become_compacted():
    damaged, donor = uncleaned_and_cleaned()
    damaged.log.config = COMPACTED
    assert not damaged.repair(donor.read(1, max_bytes=1 << 20, upper_offset=4).data)
    refill(damaged, donor)
    scrub_log(damaged.log)
    assert (records_around_damage(damaged.log), damaged.log.damaged_from) == ([0, 1, 3, 4, 5, 6], None)
    assert damaged.log.basis.end_offset == 7


def test_s18_a_hole_of_the_donor_stays_a_gap_in_a_log_without_holes():
    damaged, donor = uncleaned_and_cleaned()
    refill(damaged, donor)
    scrub_log(damaged.log)
    assert [(gap.offset, gap.next_offset) for gap in damaged.log.gaps] == [(2, 3)]
    assert records_around_damage(damaged.log) == [0, 1, 3, 4, 5, 6]


@pytest.mark.parametrize("kept_bytes", [0, 8 * BATCH_BYTES, 8 * BATCH_BYTES + 30])
def test_s21_a_log_without_its_end_is_patched_while_stopped_and_takes_appends_once_that_end_is_given_up(kept_bytes):
    damaged = Damaged(twelve)
    damaged.flip(3)
    truncate_file(damaged.storage, damaged.path, kept_bytes)
    if not kept_bytes:
        damaged.storage.unlink(damaged.path.rpartition("/")[0] + "/damaged-ranges")
    damaged.restart()
    count = kept_bytes // BATCH_BYTES
    assert not kept_bytes or damaged.repair()
    assert damaged.log.stopped_from == damaged.log.damaged_from == count
    truncate_damaged_end(damaged.log, "set-aside/damaged")
    assert append(damaged.log, [b"later"], epoch=2).base_offset == count
    damaged.owner.settle()
    damaged.restart()
    assert (records_around_damage(damaged.log), damaged.log.damaged_from) == (list(range(count + 1)), None)
    kept = [len(damaged.storage.file(path).live) for path in damaged.storage.paths(".log") if "set-aside" in path]
    assert sum(kept) == kept_bytes % BATCH_BYTES


@pytest.mark.parametrize("offset", [0, 5, 11])
def test_the_scrub_corrects_a_flipped_leader_epoch(offset):
    damaged = Damaged(twelve)
    flip(damaged.storage, damaged.path, damaged.positions[offset] + 15, 2)
    scrub_log(damaged.log)
    assert damaged.storage.file(damaged.path).live == damaged.intact
