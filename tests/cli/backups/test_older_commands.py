"""A backup command that is older than its cluster does not pass for a good one (R7)."""

import pytest
from msgspec.structs import replace

from archive.checkpoints import checkpoint_key, checkpoint_numbers, encode_checkpoint, read_checkpoint
from archive.completeness import state_unknown_to_writer
from archive.folder_store import FolderStore
from metadata.image import LATEST_METADATA_VERSION


async def test_r7_a_command_that_is_older_than_the_cluster_says_so_and_deletes_nothing(
    kraft, source, folder, monkeypatch
):
    await source.create("t")
    await kraft(source, "backup", folder)
    monkeypatch.setattr("cli.backups.backup_run.LATEST_METADATA_VERSION", LATEST_METADATA_VERSION - 1)
    for more in [("--dry-run",), ("--topics", "t"), ()]:
        assert "older than the cluster" in (await kraft(source, "backup", folder, "--keep", 1, *more, code=1)).err
    assert await checkpoint_numbers(FolderStore(str(folder))) == [1, 2, 3]
    assert "Checkpoint 1 is complete" in (await kraft(None, "backup", folder, "--check-age", "1h")).out


@pytest.mark.ci
async def test_the_check_objects_to_a_release_that_has_left_out_state_without_noticing(kraft, source, folder):
    await source.create("t")
    await kraft(source, "backup", folder)
    store, check = FolderStore(str(folder)), ("backup", folder, "--check-age", "1h", "--check-cluster")
    present = await read_checkpoint(store, 1)
    of_release_4 = replace(present, writer_version=0, metadata_version=0)
    of_release_3 = replace(of_release_4, history=None)
    await store.put(checkpoint_key(1), encode_checkpoint(of_release_4))
    assert "lacks the cancelled jobs of queues:" in (await kraft(source, *check, code=1)).err
    await store.put(checkpoint_key(1), encode_checkpoint(of_release_3))
    assert "lacks the cluster's schedules" in (await kraft(source, *check, code=1)).err
    assert not state_unknown_to_writer(of_release_4, replace(present, metadata_version=15))
    assert state_unknown_to_writer(of_release_3, of_release_4)
    assert not state_unknown_to_writer(of_release_3, replace(present, metadata_version=5))
    assert state_unknown_to_writer(present, replace(present, metadata_version=LATEST_METADATA_VERSION + 1))
