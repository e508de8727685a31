"""Watches the real calls of fsync and fdatasync, to tell what a power failure would be sure to leave of a folder.

The simulated disks replace the code that makes these calls, so they can't notice that one is missing.
"""

import os
from pathlib import Path


class RealSyncs:
    """The syncs beneath `root`. What exists when this object is created counts as durable.

    As in fsync(2), the sync of a file keeps its content, and only the sync of its folder keeps its name.
    """

    def __init__(self, root: Path, monkeypatch) -> None:
        self.paths: list[str] = []
        """The path that each file or folder had when it was synced, relative to the root."""
        self.states: list[dict[str, bytes | None]] = []
        """The result of `durable` after each sync."""
        self._root = root
        self._contents: dict[int, bytes] = {}
        self._entries: dict[int, list[tuple[str, int, bool]]] = {}
        for path in (root, *root.rglob("*")):
            self._keep(path)
        for name in ("fsync", "fdatasync"):
            monkeypatch.setattr(os, name, self._on_sync)

    def durable(self) -> dict[str, bytes | None]:
        """Return each path that survives, with the file's content, or with None for a folder."""
        found, folders = {}, [("", self._root.stat().st_ino)]
        while folders:
            prefix, folder = folders.pop()
            for name, inode, is_folder in self._entries.get(folder, ()):
                found[prefix + name] = None if is_folder else self._contents.get(inode, b"")
                if is_folder:
                    folders.append((f"{prefix}{name}/", inode))
        return found

    def _on_sync(self, descriptor: int) -> None:
        path = Path(f"/proc/self/fd/{descriptor}").readlink()
        if path.is_relative_to(self._root):
            self._keep(path)
            self.paths.append(str(path.relative_to(self._root)))
            self.states.append(self.durable())

    def _keep(self, path: Path) -> None:
        if path.is_dir():
            self._entries[path.stat().st_ino] = [(one.name, one.stat().st_ino, one.is_dir()) for one in path.iterdir()]
        else:
            self._contents[path.stat().st_ino] = path.read_bytes()
