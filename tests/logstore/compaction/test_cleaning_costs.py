"""What a cleaning hashes, opens and holds, and the checks that it does not save."""

import errno
import itertools
import weakref
from dataclasses import replace

import pytest

from logstore.compaction import offset_map
from logstore.compaction.cleaned_file import CleanedSegment
from logstore.compaction.cleaner import replace_segments
from logstore.compaction.cleaning import STEP_BYTES
from logstore.compaction.offset_map import OffsetMap
from logstore.compaction.rests import REST_BYTES
from logstore.compaction.segment_scan import DamagedSegmentError
from tests.logstore.harness.cleaning_harness import COMPACT, append_keyed, begin, clean, commit, read_keyed
from tests.logstore.harness.owner import Owner
from tests.logstore.harness.simulated_storage import SimulatedStorage
from wire.errors import RefusedError
from wire.record_batch import RecordBatch

GOES = [b"a", b"b"]
SHRINKS = [b"a", b"c"]
STAYS = [b"a", b"b", b"d"]


def log_with(*batches, value=b"v", segment_bytes=1 << 24):
    """Return a log with a batch for each list of keys, all of which can be cleaned."""
    config = replace(COMPACT, segment_bytes=segment_bytes)
    owner = Owner(SimulatedStorage(), reserved_bytes=0).open(config)
    log = owner.log(config=config)
    for keys in batches:
        append_keyed(log, [(key, value) for key in keys])
    log.roll()
    append_keyed(log, [(b"active", b"1")])
    commit(owner, log)
    return log


def note_calls(monkeypatch, holder, name, describe):
    """Return a list that gets a description of each call of a method."""
    calls = []
    real = getattr(holder, name)

    def noted(*arguments):
        calls.append(describe(*arguments))
        return real(*arguments)

    monkeypatch.setattr(holder, name, noted)
    return calls


def test_each_new_key_is_hashed_once_and_only_a_batch_that_shrinks_is_opened_again(monkeypatch):
    log = log_with(GOES, SHRINKS, STAYS)
    hashed = note_calls(monkeypatch, offset_map, "_hash", lambda _, key: key)
    opened = note_calls(monkeypatch, RecordBatch, "plain_records", lambda batch: batch.base_offset)
    clean(log)
    monkeypatch.undo()
    assert hashed[0::2] == hashed[1::2] == GOES + SHRINKS + STAYS, "once for each half"
    assert opened == [0, 2, 4, 2]
    assert [offset for offset, _, _ in read_keyed(log)] == [3, 4, 5, 6, 7]


@pytest.mark.parametrize("first_offset", range(252, 258))
def test_a_batch_at_the_end_of_the_bitmaps_loses_its_superseded_last_record(first_offset):
    """With a buffer of 1,024 bytes, the bitmaps end at offset 256."""
    log = log_with([b"filler"] * first_offset, [b"a", b"b", b"c"], [b"c"])
    clean(log, buffer_bytes=1024)
    assert [key for _, key, _ in read_keyed(log)] == [b"filler", b"a", b"b", b"c", b"active"]


def test_the_cleaner_rests_between_the_long_keys_of_a_batch(monkeypatch):
    log = log_with([bytes([key]) * 100_000 for key in range(10)])
    hashed = note_calls(monkeypatch, offset_map, "_hash", lambda _, key: key[0])
    hashed_at_rests = set()
    clean(log, rest=lambda: hashed_at_rests.add(len(set(hashed))))
    assert hashed_at_rests - {0, 10}


@pytest.mark.parametrize("damaged_offset", [0, 4], ids=["a batch that goes", "a batch that stays"])
def test_the_second_pass_checks_the_crc_of_a_batch_that_it_does_not_open(monkeypatch, damaged_offset):
    log = log_with(GOES, SHRINKS, STAYS)
    storage = log.disk.storage
    segment = log.segments[0]
    [head] = [head for head in segment.heads(0, 0) if head.base_offset == damaged_offset]
    create = storage.open

    def damage_between_the_passes(path, **options):
        if path.endswith(".log.cleaned"):
            storage.file(segment.file.path).live[head.position + head.size_bytes - 2] ^= 1
        return create(path, **options)

    monkeypatch.setattr(storage, "open", damage_between_the_passes)
    with pytest.raises(DamagedSegmentError, match=f"offsets {damaged_offset} to .* CRC"):
        clean(log)


@pytest.mark.parametrize("has_strong_hash", [True, False])
def test_both_halves_of_a_hash_are_salted_differently(monkeypatch, has_strong_hash):
    """Both maps have the same PYTHONHASHSEED, so a half without a salt of the map would appear twice."""
    monkeypatch.setattr(offset_map, "HAS_STRONG_HASH", has_strong_hash)
    maps = [OffsetMap(buffer_bytes=1024, first_offset=0, end_offset=9) for _ in range(2)]
    for offsets in maps:
        offsets.allocate(lambda _: None)
        offsets._put(b"", 0)
        offsets._put(b"key", 0)
    halves = [word for offsets in maps for word in offsets._words if word]
    assert len(set(halves)) == 8
    assert max(half.bit_length() for half in halves) > 56


@pytest.mark.parametrize("colliding_salt", [b"first", b"second"])
def test_keys_whose_hashes_share_a_half_stay_different(monkeypatch, colliding_salt):
    """The keys get the same tag too, and the map is so full that their searches meet."""
    log = log_with([bytes([key]) for key in range(50)], [b"\0"])
    salts = iter([b"first", b"second"])
    monkeypatch.setattr(offset_map.secrets, "token_bytes", lambda _: next(salts))
    monkeypatch.setattr(offset_map, "_hash", lambda salt, key: -1 if salt == colliding_salt else key[0] ** 2)
    clean(log)
    assert [offset for offset, _, _ in read_keyed(log)] == list(range(1, 52))


def memories_of(offsets):
    return [offsets._words.obj, offsets._tags, offsets._superseded._bits, offsets._plain_batches._bits]


def test_the_map_stays_within_its_buffer_and_is_allocated_in_pieces():
    for buffer_bytes in [*range(1024, 1400), 16 << 20, 128 << 20]:
        offsets = OffsetMap(buffer_bytes=buffer_bytes, first_offset=5, end_offset=1 << 62)
        pieces = []
        offsets.allocate(pieces.append)
        assert 0.95 * buffer_bytes < sum(map(len, memories_of(offsets))) <= buffer_bytes
        assert max(pieces) <= REST_BYTES


def test_a_finished_cleaning_frees_its_map_without_the_garbage_collector():
    cleaning = begin(log_with(GOES, STAYS))
    table = weakref.ref(cleaning._map._words.obj)
    others = memories_of(cleaning._map)[1:]
    list(iter(cleaning.step, None))
    assert table() is None
    assert others == [b"", b"", b""]


def log_of_many_steps(*, is_space_short):
    """Return a log of two segments, in which each batch takes a step."""
    log = log_with([b"a"], [b"b"], [b"c"], [b"a"], value=bytes(STEP_BYTES), segment_bytes=5 * STEP_BYTES // 2)
    storage = log.disk.storage
    if is_space_short:
        storage.capacity_bytes -= storage.free_bytes("") - 7 * STEP_BYTES // 2
    return log


def leftovers(log):
    """Return the open files that the log itself does not hold, and the unfinished copies."""
    storage = log.disk.storage
    return storage.open_handles - len(log.disk.open_files), storage.paths(".cleaned")


@pytest.mark.parametrize("is_space_short", [False, True])
def test_a_cleaning_that_is_cancelled_after_any_step_leaves_no_file(is_space_short):
    for steps in itertools.count():
        log = log_of_many_steps(is_space_short=is_space_short)
        before = leftovers(log)
        cleaning = begin(log)
        generator = cleaning._steps  # compiled code does not close it, so it must not own a file
        results = 0
        for done in itertools.islice(iter(cleaning.step, None), steps):
            results += 1
            if isinstance(done, CleanedSegment) and results < steps:
                assert replace_segments(log, cleaning.plan, done)
        cleaning.discard()
        assert leftovers(log) == before, f"{steps} steps of {generator}"
        if results < steps:
            break
    assert steps > 8


@pytest.mark.parametrize("is_space_short", [False, True])
@pytest.mark.parametrize("operation", ["open", "pread", "truncate", "pwrite", "fdatasync"])
def test_a_cleaning_that_fails_at_any_call_leaves_no_file(operation, is_space_short):
    for successes in itertools.count():
        log = log_of_many_steps(is_space_short=is_space_short)
        before = leftovers(log)
        cleaning = begin(log)
        log.disk.storage.fail(operation, errno.EIO, after=successes)
        try:
            while (done := cleaning.step()) is not None and not isinstance(done, CleanedSegment):
                pass
        except (OSError, RefusedError):
            assert leftovers(log) == before, f"call {successes}"  # while the traceback holds all frames
        else:
            break
    assert successes > 0
