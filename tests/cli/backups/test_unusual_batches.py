"""Batches that only a copy can bring: far compressed, too large, or malformed (R5, M1, Q2)."""

import pytest

from tests.cli.backups.raw_batches import at, malformed, post, with_payload, write_malformed_between
from tests.cli.backups.sites import records
from tests.wire.batch_view import with_records
from wire import compression, record_check
from wire.compression import Compression
from wire.errors import RefusedError
from wire.record_batch import RecordBatch, build_batch
from wire.record_check import check_records, malformed_reason
from wire.record_filter import keyless_records

KIB = 1024


@pytest.fixture
def small_limits(monkeypatch):
    """Kibibytes in the place of mebibytes."""
    monkeypatch.setattr(compression, "DECOMPRESSED_BYTES_ALWAYS_ALLOWED", 8 * KIB)
    monkeypatch.setattr(compression, "DECOMPRESSED_BYTES_MAX", 64 * KIB)
    monkeypatch.setattr(record_check, "DECOMPRESSED_BYTES_MAX", 64 * KIB)


def far_compressed(offset, size_bytes):
    return at(offset, bytes(size_bytes), compression=Compression.ZSTD)


@pytest.mark.ci
def test_a_stored_batch_may_have_any_ratio_and_a_producer_keeps_its_cap():
    batch = RecordBatch(far_compressed(0, 9 * KIB * KIB), 0)
    assert [len(record.value) for record in batch.records()] == [9 * KIB * KIB]
    for check in check_records, keyless_records, lambda batch: batch.records(is_stored=False):
        with pytest.raises(RefusedError, match="too large"):
            check(batch)


def test_holes_of_compaction_are_well_formed_and_offsets_that_fall_are_not():
    whole = RecordBatch(bytes(build_batch(records(b"a", b"b", b"c"))), 0)
    plain = whole.plain_records()
    assert malformed_reason(with_records(whole, [0, 2])) is None
    first, last = (with_records(whole, [index]).plain_records() for index in (0, 2))
    swapped = with_payload(whole, last + first, 2)
    assert "offset delta of 0 after 2" in malformed_reason(RecordBatch(swapped, 0))
    assert "do not end where" in malformed_reason(RecordBatch(with_payload(whole, plain, 2), 0))


@pytest.mark.ci
async def test_malformed_records_are_refused_and_a_batch_that_is_too_large_is_named(kraft, source, small_limits):
    await source.create("t", mirror_source="x")
    assert "offsets 1 to 2 is malformed" in (await post(source, 0, at(0) + malformed(1) + at(3), status=400))["message"]
    await post(source, 0, far_compressed(0, 60 * KIB) + far_compressed(1, 70 * KIB) + at(2, b"last"))
    ended = await kraft(source, "consume", "t", "--from-beginning", code=1)
    assert "offsets 1 to 1 are in a batch that is too large" in ended.err
    assert "damage" not in ended.err
    assert ended.out.endswith("last\n")
    wanted = {"topics": ["t"], "max_records": 9, "timeout": 30_000}
    jobs = await source.http("POST", "/share-groups/g/records:acquire", json=wanted)
    assert [job["offset"] for job in jobs["records"]] == [0, 2]
    assert (await source.http("GET", "/share-groups/g"))["dropped_count"] == 1


@pytest.mark.ci
async def test_r5_a_restore_names_malformed_batches_and_goes_on(kraft, source, target, tmp_path):
    await write_malformed_between(source)
    await kraft(source, "backup", tmp_path / "backup")
    ended = await kraft(target, "restore", tmp_path / "backup", code=1)
    assert ["t-0: offsets 1 to 2 are left out" in ended.err, "offsets 4 to 5 are left out" in ended.err] == [True] * 2
    _, end_offset, restored = await target.read()
    assert (end_offset, [record["offset"] for record in restored]) == (6, [0, 3])
