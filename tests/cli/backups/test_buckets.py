"""Backups to buckets that archive old files, or that ignore or refuse conditional writes (R7)."""

import pytest
from msgspec.structs import replace

from archive import archived_files
from archive.checkpoints import checkpoint_key, decode_checkpoint, encode_checkpoint
from tests.archive.bucket_server import bucket, refusal

__all__ = ["bucket"]
LARGE_BYTES = 1500


@pytest.fixture
async def backed_up(kraft, source, bucket, small_objects, monkeypatch):
    """Two checkpoints of two partitions. The oldest objects are small, and only partition 1 has large objects."""
    monkeypatch.setattr(archived_files, "SMALL_BYTES", LARGE_BYTES)
    monkeypatch.setattr(archived_files, "SAMPLED_COUNT", 0)
    await source.create("t", 2)
    for counts in [(1, 1), (1, 150)]:
        for partition, count in enumerate(counts):
            await source.fill(count, partition=partition)
        assert (await kraft(source, "backup", bucket.url, "--quiet")).err == ""
    bucket.requests.clear()


def archive(bucket, least_bytes):
    bucket.archived = {key for key, data in bucket.files.items() if "/topics/" in key and len(data) >= least_bytes}


@pytest.mark.ci
@pytest.mark.parametrize(("least_bytes", "copied_again"), [(LARGE_BYTES, {"1"}), (0, {"0", "1"})])
async def test_archived_files_fail_the_check_until_a_backup_has_copied_them_again(
    kraft, source, bucket, backed_up, least_bytes, copied_again
):
    check = ("backup", bucket.url, "--check-age", "1h")
    await kraft(None, *check)
    assert len(bucket.requests) <= 7 < len(bucket.files) // 3
    archive(bucket, least_bytes)
    assert "checkpoint 2 can't be restored" in (await kraft(None, *check, code=1)).err
    assert "restore-object" in (await kraft(None, "restore", bucket.url, "--dry-run", code=5)).err
    before = set(bucket.files)
    assert "lifecycle rule" in (await kraft(source, "backup", bucket.url, "--quiet")).err
    assert {key.split("/")[3] for key in bucket.files.keys() - before if "/topics/" in key} == copied_again
    await kraft(None, *check)  # although the earlier checkpoints keep their archived files
    assert (await kraft(source, "backup", bucket.url, "--keep", 1, "--quiet")).err == ""
    assert bucket.archived.isdisjoint(bucket.files)
    await kraft(None, "restore", bucket.url, "--dry-run")


@pytest.mark.ci
async def test_a_sample_finds_files_that_were_archived_for_lack_of_readers(kraft, bucket, backed_up, monkeypatch):
    await kraft(None, "backup", bucket.url, "--check-age", "1h")
    archive(bucket, LARGE_BYTES)
    bucket.archived -= {request.path.removeprefix("/bucket/") for request in bucket.requests}
    monkeypatch.setattr(archived_files, "SAMPLED_COUNT", 4)
    await kraft(None, "backup", bucket.url, "--check-age", "1h", code=1)


@pytest.mark.ci
async def test_r8_an_archived_copy_stays_if_the_log_has_lost_its_records(kraft, source, bucket, backed_up):
    key = f"all/{checkpoint_key(2)}"
    checkpoint = decode_checkpoint(bucket.files[key], label=key)
    (topic,) = checkpoint.topics
    other_records = tuple(replace(copy, last_crc=copy.last_crc ^ 1) for copy in topic.partitions)
    bucket.files[key] = encode_checkpoint(replace(checkpoint, topics=(replace(topic, partitions=other_records),)))
    archive(bucket, 0)
    assert "Checkpoint 2 stays" in (await kraft(source, "backup", bucket.url, "--keep", 1)).out
    assert all(key in bucket.files for key in bucket.archived if key.endswith(".batches"))


async def test_conditional_writes_are_tested_before_the_upload(kraft, source, bucket):
    await source.create("t")
    await source.fill(1)
    bucket.rule = lambda request: refusal(403, "AccessDenied") if request.method == "PUT" else None
    assert "refuses conditional writes" not in (await kraft(source, "backup", bucket.url, code=6)).err
    bucket.rule = lambda request: refusal(501, "NotImplemented") if "If-None-Match" in request.headers else None
    assert "refuses conditional writes" in (await kraft(source, "backup", bucket.url, code=5)).err
    assert list(bucket.files) == ["all/conditional-write-test"]
    bucket.rule, bucket.ignores_conditions = lambda _: None, True
    assert "simultaneous backups" in (await kraft(source, "backup", bucket.url, "--quiet")).err
    await kraft(None, "restore", bucket.url, "--dry-run")


@pytest.mark.ci
async def test_a_backup_verifies_the_objects_in_a_bucket_only_on_request(kraft, source, bucket, backed_up):
    key = max(key for key in bucket.files if key.endswith(".batches"))
    intact = bucket.files[key]
    bucket.files[key] = bytes(len(intact))
    assert (await kraft(source, "backup", bucket.url, "--quiet")).err == ""
    assert "copied again" in (await kraft(source, "backup", bucket.url, "--verify")).err
    assert bucket.files[key] == intact
