"""A replaced file is whole at every moment, and has the owner and the mode that its kind needs."""

import errno
import os
import stat

import pytest

from runtime.system.durable_files import PRIVATE, write_file, write_settings


def mode_of(path):
    return stat.S_IMODE(path.stat().st_mode)


def failing(number):
    def fail(*_):
        raise OSError(number, os.strerror(number))

    return fail


@pytest.fixture
def linked(tmp_path):
    """A symbolic link, and the file that it leads to."""
    link, target = tmp_path / "link", tmp_path / "target"
    target.write_text("old")
    target.chmod(0o664)
    link.symlink_to("target")
    return link, target


def test_settings_keep_their_link_their_mode_and_their_owner(linked):
    link, target = linked
    owner = (1234, 5678) if os.geteuid() == 0 else (os.geteuid(), os.getegid())
    os.chown(target, *owner)
    write_settings(link, "new")
    assert (link.is_symlink(), target.read_text(), mode_of(target)) == (True, "new", 0o664)
    assert (target.stat().st_uid, target.stat().st_gid) == owner


def test_a_private_file_replaces_a_link_and_is_never_readable_for_others(linked, monkeypatch):
    link, target = linked
    link.with_name(".link.tmp").symlink_to(target)
    modes = []
    monkeypatch.setattr(os, "fsync", lambda descriptor: modes.append(stat.S_IMODE(os.fstat(descriptor).st_mode)))
    write_file(link, b"secret", mode=PRIVATE)
    assert (link.is_symlink(), link.read_text(), target.read_text()) == (False, "secret", "old")
    assert modes[0] == mode_of(link) == 0o600


@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EIO, errno.EINVAL])
def test_a_failed_write_names_its_file_and_leaves_only_the_old_content(linked, monkeypatch, number):
    link, target = linked
    monkeypatch.setattr(os, "fsync", failing(number))
    with pytest.raises(OSError, match="/target'"):
        write_settings(link, "new")
    assert (target.read_text(), set(link.parent.iterdir())) == ("old", {link, target})


def test_settings_that_are_mounted_into_a_container_are_overwritten(linked, monkeypatch):
    link, target = linked
    synced = []
    monkeypatch.setattr(os, "replace", failing(errno.EBUSY))
    monkeypatch.setattr(os, "fsync", lambda _: synced.append(target.read_text()))
    write_settings(link, "n")
    assert (synced[-1], set(link.parent.iterdir())) == ("n", {link, target})
