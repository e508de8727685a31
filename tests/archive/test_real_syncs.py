"""A file of a backup in a folder survives a power failure as soon as its write has returned."""

import pytest

from archive.folder_store import FolderStore
from tests.real_syncs import RealSyncs


@pytest.mark.parametrize("write", [FolderStore.put, FolderStore.create])
async def test_a_written_file_is_durable_with_all_its_folders(tmp_path, monkeypatch, write):
    syncs, store = RealSyncs(tmp_path, monkeypatch), FolderStore(str(tmp_path / "backup"))
    await store.make_folder()
    await write(store, "topics/orders/file", b"content")
    assert syncs.durable().get("backup/topics/orders/file") == b"content"
    assert "backup/topics/orders/file" not in syncs.paths, "the file had its name before its content was durable"
