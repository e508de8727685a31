"""Finds files in a backup's folder that other users can read, such as those that releases before 0.13.0 wrote."""

import contextlib
import os
import stat
from pathlib import Path


def find_readable_file(root: Path) -> Path | None:
    """Return a file below `root` that its group or all users can reach and read, or None if there is none."""
    by_all = _find_file(root, may_read=stat.S_IROTH, may_enter=stat.S_IXOTH)
    return by_all or _find_file(root, may_read=stat.S_IRGRP, may_enter=stat.S_IXGRP)


def _find_file(root: Path, *, may_read: int, may_enter: int) -> Path | None:
    """Return the first file with `may_read` whose folders all have `may_enter`. It lists no private folder."""
    folders = [root]
    while folders:
        folder = folders.pop()
        with contextlib.suppress(OSError):  # a foreign or deleted folder must not fail the backup
            if not folder.stat().st_mode & may_enter:
                continue
            with os.scandir(folder) as entries:
                for entry in entries:
                    if entry.is_dir(follow_symlinks=False):
                        folders.append(Path(entry.path))
                    elif entry.is_file(follow_symlinks=False) and entry.stat().st_mode & may_read:
                        return Path(entry.path)
    return None
