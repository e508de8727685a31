"""Only its owner can read a backup in a folder, and tiered storage keeps its modes."""

import os
import shlex
import stat
import subprocess

import pytest

from archive.opening import open_store
from archive.readable_files import find_readable_file
from archive.store_url import parse_store_url
from tests.cli.backups.sites import records


@pytest.fixture(autouse=True)
def usual_umask():
    before = os.umask(0o022)
    yield
    os.umask(before)


def mode_of(path):
    return stat.S_IMODE(path.stat().st_mode)


async def test_a_backup_is_private_and_names_the_chmod_for_older_files(source, kraft, tmp_path):
    folder = tmp_path / "my backup"
    await source.create("cards")
    await source.write(records(b"secret"), "cards")
    assert "chmod" not in (await kraft(source, "backup", folder)).err
    paths = [folder, *folder.rglob("*")]
    assert any(path.is_file() and b"secret" in path.read_bytes() for path in paths)
    assert {(path.is_dir(), mode_of(path)) for path in paths} == {(True, 0o700), (False, 0o600)}

    for path in paths:  # as 0.12.0 has left them
        path.chmod(0o755 if path.is_dir() else 0o644)
    warning = (await kraft(source, "backup", folder, "--quiet")).err
    assert "other users can read older files" in warning
    subprocess.run(shlex.split(warning.split("`")[1]), check=True)  # noqa: ASYNC221 - it ends at once
    assert "chmod" not in (await kraft(source, "backup", folder)).err


@pytest.mark.parametrize(
    ("root_mode", "folder_mode", "file_mode", "is_readable"),
    [
        (0o755, 0o755, 0o644, True),
        (0o750, 0o750, 0o640, True),
        (0o711, 0o711, 0o604, True),
        (0o700, 0o755, 0o644, False),
        (0o755, 0o700, 0o644, False),
        (0o755, 0o755, 0o600, False),
    ],
)
def test_the_warning_needs_a_file_that_others_can_reach(tmp_path, root_mode, folder_mode, file_mode, is_readable):
    (tmp_path / "topics").mkdir(folder_mode)
    (tmp_path / "topics" / "file").touch(file_mode)
    (tmp_path / "link").symlink_to(__file__)
    tmp_path.chmod(root_mode)
    assert find_readable_file(tmp_path) == (tmp_path / "topics" / "file" if is_readable else None)


async def test_tiered_storage_keeps_its_modes(tmp_path):
    store = open_store(parse_store_url(str(tmp_path / "tiers")))
    await store.make_folder()
    await store.put("topics/records", b"x")
    await store.create("checkpoint", b"x")
    names = ("", "topics", "topics/records", "checkpoint")
    assert [mode_of(tmp_path / "tiers" / name) for name in names] == [0o755, 0o755, 0o644, 0o600]
