"""A disk in memory with the semantics of fsync: what was not synced may be lost, torn or kept, as a seed decides.

Each file has a durable image, an ordered list of pending writes and the bytes that readers see; each directory has
durable names and an ordered list of pending renames. `crash` keeps a prefix of each list, tears the next write (cut
short or filled with zeros), and closes all handles and locks. Faults: `fail` makes a call fail, `shorten` makes a write
short, `capacity_bytes` limits the disk (a short write first, then ENOSPC, as in tmpfs).
A prefix is not all that a power failure may keep. Any unsynced sector of any file may have an earlier content. Even
smaller pages are lost of a direct write that has not returned, and of the bytes that the redo log has covered.
After a failed fsync the pending writes are clean but not durable (fsyncgate): the next fsync succeeds, and readers see
them, even in the next process, until `drop_clean_pages` or a power failure.
"""

import contextlib
import errno
import os
from collections.abc import Callable, Iterator
from random import Random

from logstore.files.partition_folder import parse_folder_name
from logstore.redo.frames import FRAME_HEAD_BYTES, RING_START, decode_entries, decode_frame_head
from logstore.storage import Bytes, DurableFile, FileStatus, finish_short_read

PAGE_BYTES = 64
"""Far less than a real page, because the batches of tests are small too."""
SECTOR_BYTES = 512
BLOCK_BYTES = 4096


class SimulatedFile:
    def __init__(self) -> None:
        self.durable = bytearray()
        self.live = bytearray()
        self.pending: list[tuple[int, bytes] | int] = []
        self.changes = 0
        """All that there ever were; the last of them are pending."""
        self.modified_ms = 0
        self.hole_bytes = 0
        self.preallocated_bytes = 0
        self.unreadable_position = -1
        """A byte of a block that the disk can't read, and so can't change in part either, as under Btrfs."""
        self.covered_bytes = 0
        """Below this position, a power failure may lose any page of the pending writes."""
        self.may_lose_sectors = True
        self.has_hole = False
        """Whether the last power failure has lost a sector that the redo log does not cover, and kept a later one."""

    @property
    def unreadable(self) -> range:
        if self.unreadable_position < 0:
            return range(0)
        start = self.unreadable_position - self.unreadable_position % BLOCK_BYTES
        return range(start, start + BLOCK_BYTES)

    def read_once(self, size_bytes: int, position: int) -> bytes:
        """Read as Linux does, which ends a read before an unreadable block, and fails only one that begins there."""
        if position in self.unreadable and position < len(self.live) and size_bytes:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        if position < self.unreadable.start:
            size_bytes = min(size_bytes, self.unreadable.start - position)
        return bytes(self.live[position : position + size_bytes])

    def replace_blocks(self, start: int, end: int) -> None:
        """Fail if these bytes are a part of the unreadable block. If they cover it, it becomes readable."""
        block = self.unreadable
        if start <= block.start and block.stop <= end:
            self.unreadable_position = -1
        elif start < block.stop and block.start < end:
            raise OSError(errno.EIO, os.strerror(errno.EIO))

    def apply(self, change: tuple[int, bytes] | int, image: bytearray) -> None:
        if isinstance(change, int):
            del image[change:]
            image.extend(bytes(change - len(image)))
            return
        position, data = change
        image.extend(bytes(max(0, position - len(image))))
        image[position : position + len(data)] = data

    def change(self, change: tuple[int, bytes] | int) -> None:
        if isinstance(change, int):
            self.covered_bytes = min(self.covered_bytes, change)
            self.hole_bytes = 0
        self.pending.append(change)
        self.changes += 1
        self.apply(change, self.live)

    def sync(self) -> None:
        """What is seen is durable, however it came there: a test has written it."""
        self.durable = bytearray(self.live)
        self.pending.clear()

    def flush(self, changes: int) -> None:
        """The first so many changes, but for those that an earlier flush has lost."""
        count = max(0, changes - (self.changes - len(self.pending)))
        for change in self.pending[:count]:
            self.apply(change, self.durable)
        del self.pending[:count]

    def drop_clean_pages(self) -> None:
        self.live = bytearray(self.durable)
        for change in self.pending:
            self.apply(change, self.live)

    def lose_power(self, random: Random) -> None:
        before, self.has_hole = bytes(self.durable) if self.pending else b"", False
        kept = random.randint(0, len(self.pending))
        for change in self.pending[:kept]:
            self.apply(change, self.durable)
        if kept < len(self.pending) and not isinstance(torn := self.pending[kept], int):
            position, data = torn
            length = random.randint(0, len(data))
            tail = random.choice([b"", bytes(len(data) - length)])
            if position + length >= len(self.durable) or not self.covered_bytes:
                data = data[:length] + tail
            self.apply((position, data), self.durable)
        if self.pending and self.may_lose_sectors:
            # A generator of its own, so that a seed's other choices do not depend on the sizes of the files.
            self._lose_sectors(bytearray(before), kept, Random(hash(random.getstate()[1])))
        if self.pending and self.covered_bytes:
            self._lose_pages(before, random)
        self.live = bytearray(self.durable)
        self.pending.clear()

    def _lose_sectors(self, earlier: bytearray, kept: int, random: Random) -> None:
        """Give some sectors the content that they had after fewer of the `kept` changes. No truncation is undone."""
        truncated = max((at + 1 for at, change in enumerate(self.pending[:kept]) if isinstance(change, int)), default=0)
        for change in self.pending[: random.choice([truncated, random.randint(truncated, kept)])]:
            self.apply(change, earlier)
        share = random.choice([0, 0.2, 0.5])
        for start in range(0, len(self.durable), SECTOR_BYTES) if share else ():
            stop = min(start + SECTOR_BYTES, len(self.durable))
            old = earlier[start:stop].ljust(stop - start, b"\0")
            if old != self.durable[start:stop] and random.random() < share:
                self.durable[start:stop] = old
                self.has_hole |= self.covered_bytes < stop < len(self.durable)

    def _lose_pages(self, before: bytes, random: Random) -> None:
        """Give some of the covered pages the content that they had before the pending writes, or zeros."""
        end, share = min(self.covered_bytes, len(self.durable)), random.choice([0, 0.02, 0.5])
        first = min((change[0] for change in self.pending if not isinstance(change, int)), default=end)
        for start in range(first, end, PAGE_BYTES) if share else ():
            if random.random() < share:
                stop = min(start + PAGE_BYTES, end)
                self.durable[start:stop] = before[start:stop].ljust(stop - start, b"\0")


class SimulatedDirectory:
    def __init__(self) -> None:
        self.durable: dict[str, Node] = {}
        self.live: dict[str, Node] = {}
        self.pending: list[Callable[[dict[str, Node]], object]] = []

    def change(self, change: Callable[[dict[str, "Node"]], object]) -> None:
        self.pending.append(change)
        change(self.live)

    def sync(self) -> None:
        self.durable = dict(self.live)
        self.pending.clear()

    def lose_power(self, random: Random) -> None:
        for change in self.pending[: random.randint(0, len(self.pending))]:
            change(self.durable)
        self.live = dict(self.durable)
        self.pending.clear()
        for node in self.live.values():
            node.lose_power(random)


Node = SimulatedFile | SimulatedDirectory


def _used_bytes(directory: SimulatedDirectory) -> int:
    nodes = directory.live.values()
    return sum(
        _used_bytes(node)
        if isinstance(node, SimulatedDirectory)
        else len(node.live) - node.hole_bytes + node.preallocated_bytes
        for node in nodes
    )


class SimulatedStorage:
    """Implements `logstore.storage.Storage`; paths begin at a root that exists."""

    def __init__(self, *, capacity_bytes: int = 1 << 40) -> None:
        self.root = SimulatedDirectory()
        self.capacity_bytes = capacity_bytes
        self.now_ms = 0
        self.loses_covered_pages = True
        self.calls: list[tuple[str, str]] = []
        self._handles: dict[int, tuple[SimulatedFile, str]] = {}
        self._next_handle = 3
        self._direct: set[int] = set()
        self._locks: dict[int, str] = {}
        self._faults: list[tuple[str, str, int, range]] = []
        self._short_bytes: int | None = None
        self._as_of: dict[SimulatedFile, int] | None = None

    # ---- what a test does to it

    def crash(self, random: Random) -> None:
        self.root.lose_power(random)
        self.kill()

    def kill(self) -> None:
        """End the process; everything that it wrote stays in the page cache."""
        self._handles.clear()
        self._locks.clear()
        self._faults.clear()
        self._short_bytes = None

    def fail(self, operation: str, error_number: int, *, path: str = "", times: int = 1, after: int = 0) -> None:
        """Make the next `times` calls with `path` in their path fail, after `after` successful ones."""
        self._faults.append((operation, path, error_number, range(after, after + times)))

    def forget_faults(self, error_number: int) -> None:
        self._faults = [fault for fault in self._faults if fault[2] != error_number]

    def shorten(self, size_bytes: int) -> None:
        self._short_bytes = size_bytes

    def moment(self) -> dict[SimulatedFile, int]:
        """The number of bytes written so far to each open file."""
        return {file: file.changes for file, _ in self._handles.values()}

    @contextlib.contextmanager
    def as_of(self, moment: dict[SimulatedFile, int]) -> Iterator[None]:
        """Syncs inside the context cover only what was written before `moment`."""
        self._as_of = moment
        try:
            yield
        finally:
            self._as_of = None

    def file(self, path: str) -> SimulatedFile:
        node = self._find(path)
        assert isinstance(node, SimulatedFile), path
        return node

    def paths(self, suffix: str = "") -> list[str]:
        found: list[str] = []

        def visit(directory: SimulatedDirectory, prefix: str) -> None:
            for name, node in directory.live.items():
                if isinstance(node, SimulatedDirectory):
                    visit(node, f"{prefix}{name}/")
                elif name.endswith(suffix):
                    found.append(prefix + name)

        visit(self.root, "")
        return sorted(found)

    @property
    def open_handles(self) -> int:
        return len(self._handles)

    # ---- the port

    def open(self, path: str, *, create: bool = False) -> int:
        self._enter("open", path)
        directory, name = self._parent(path)
        node = directory.live.get(name)
        if node is None:
            if not create:
                raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
            node = SimulatedFile()
            directory.change(lambda names: names.__setitem__(name, node))
        assert isinstance(node, SimulatedFile)
        return self._handle(node, path)

    def open_read_only(self, path: str) -> int:
        return self.open(path)

    def open_durable(self, path: str) -> DurableFile:
        handle = self.open(path)
        self._direct.add(handle)
        return DurableFile(handle, is_direct=True)

    def overwrites_in_place(self, path: str) -> bool:
        return self._find(path) is not None

    def _handle(self, node: SimulatedFile, path: str) -> int:
        self._next_handle += 1
        self._handles[self._next_handle] = (node, path)
        return self._next_handle

    def close(self, handle: int) -> None:
        self._open_file(handle)
        del self._handles[handle]
        self._locks.pop(handle, None)

    def pread(self, handle: int, size_bytes: int, position: int, /) -> bytes:
        file, path = self._open_file(handle)
        self._enter("pread", path)
        if file.unreadable_position >= 0:
            return finish_short_read(file.read_once, file.read_once(size_bytes, position), size_bytes, position)
        return bytes(file.live[position : position + size_bytes])

    def read_uncached(self, path: str, size_bytes: int, position: int, /) -> bytes:
        self.close(self.open(path))
        self._enter("pread", path)
        file = self.file(path)
        if position < file.unreadable.stop and file.unreadable.start < position + size_bytes:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        image = bytearray(file.durable)
        for change in file.pending:
            file.apply(change, image)
        return bytes(image[position : position + size_bytes])

    def start_writeback(self, handle: int, /) -> None:
        """Without effect: a crash may keep or lose any unsynced page anyway."""

    def read_ahead(self, handle: int, size_bytes: int, position: int, /) -> None:
        file, path = self._open_file(handle)
        assert 0 < size_bytes <= len(file.live) - position
        self._enter("read_ahead", path)

    def is_cached(self, handle: int, size_bytes: int, position: int, /) -> bool:
        """Always true, because a simulation has no threads that could load pages."""
        del handle, size_bytes, position
        return True

    def drop_clean_pages(self, handle: int, position: int, /) -> None:
        del position
        self._open_file(handle)[0].drop_clean_pages()

    def pwrite(self, handle: int, data: Bytes, position: int, /) -> int:
        file, path = self._open_file(handle)
        self._enter("pwrite", path)
        free_bytes = self.free_bytes("") + max(0, len(file.live) - position)
        written = min(len(data), free_bytes)
        if self._short_bytes is not None and path.endswith(".log"):
            written = min(written, self._short_bytes)
            self._short_bytes = None
        if not written and len(data):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), path)
        if file.unreadable_position >= 0:
            file.replace_blocks(position, position + written)
        file.change((position, bytes(data[:written])))
        file.modified_ms = self.now_ms
        if handle in self._direct:
            self._end_direct_write(file, path, position)
        return written

    def _end_direct_write(self, file: SimulatedFile, path: str, position: int) -> None:
        """Make a direct write durable. A fault or a power failure in between leaves any of its pages on the disk."""
        file.covered_bytes = len(file.live)
        self._enter("fdatasync", path)
        file.flush(file.changes)
        head = bytes(file.live[position : position + FRAME_HEAD_BYTES])
        if (
            not self.loses_covered_pages
            or position < RING_START
            or (frame := decode_frame_head(head, 0, position)) is None
        ):
            return
        directory = self._parent(path)[0]
        folders = {name[::2]: node for text, node in directory.live.items() if (name := parse_folder_name(text))}
        for entry in decode_entries(bytes(file.live[position : position + len(head) + frame.body_bytes])) or ():
            folder = folders.get(entry.key)
            segment = folder.live.get(f"{entry.base_offset:020d}.log") if folder and entry.content else None
            if segment is not None:
                segment.covered_bytes = entry.position + len(entry.content)

    def truncate(self, handle: int, size_bytes: int, /) -> None:
        file, path = self._open_file(handle)
        self._enter("truncate", path)
        if size_bytes != len(file.live):
            file.replace_blocks(size_bytes, len(file.live) + BLOCK_BYTES)
            file.change(size_bytes)

    def punch_hole(self, handle: int, size_bytes: int, position: int, /) -> None:
        file, path = self._open_file(handle)
        self._enter("truncate", path)
        file.change((position, bytes(size_bytes)))
        file.hole_bytes = min(file.hole_bytes + size_bytes, len(file.live))

    def allocate(self, handle: int, size_bytes: int, /) -> None:
        del handle, size_bytes
        raise OSError(errno.EOPNOTSUPP, os.strerror(errno.EOPNOTSUPP))

    def free_preallocated(self, path: str) -> None:
        if isinstance(file := self._find(path), SimulatedFile):
            file.preallocated_bytes = 0

    def fdatasync(self, handle: int, /) -> None:
        file, path = self._open_file(handle)
        try:
            self._enter("fdatasync", path)
        except OSError:
            file.pending.clear()
            raise
        file.flush(file.changes if self._as_of is None else self._as_of.get(file, file.changes))

    def fsync(self, handle: int, /) -> None:
        self.fdatasync(handle)

    def fsync_directory(self, path: str) -> None:
        self._enter("fsync_directory", path)
        node = self._find(path)
        if node is None:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        assert isinstance(node, SimulatedDirectory)
        node.sync()

    def status(self, path: str) -> FileStatus | None:
        node = self._find(path)
        if node is None:
            return None
        if isinstance(node, SimulatedDirectory):
            return FileStatus(0, 0, is_directory=True)
        return FileStatus(len(node.live), node.modified_ms, is_directory=False)

    def set_modified(self, handle: int, modified_ms: int, /) -> None:
        self._open_file(handle)[0].modified_ms = modified_ms

    def list_directory(self, path: str) -> list[str]:
        node = self._find(path)
        if not isinstance(node, SimulatedDirectory):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        return list(node.live)

    def make_directory(self, path: str) -> None:
        self._enter("make_directory", path)
        directory, name = self._parent(path)
        if name in directory.live:
            raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), path)
        made = SimulatedDirectory()
        directory.change(lambda names: names.__setitem__(name, made))

    def rename(self, source: str, target: str) -> None:
        self._enter("rename", source)
        directory, name = self._parent(source)
        other, target_name = self._parent(target)
        if name not in directory.live:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), source)
        node = directory.live[name]
        if directory is not other:  # a file system's journal commits both names together, after all earlier ones
            directory.change(lambda names: names.pop(name, None))
            other.change(lambda names: names.__setitem__(target_name, node))
            directory.sync()
            other.sync()
            return

        def move(names: dict[str, Node]) -> None:
            names.pop(name, None)
            names[target_name] = node

        directory.change(move)

    def unlink(self, path: str) -> None:
        self._enter("unlink", path)
        directory, name = self._parent(path)
        if not isinstance(directory.live.get(name), SimulatedFile):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        directory.change(lambda names: names.pop(name, None))

    def remove_directory(self, path: str) -> None:
        self._enter("remove_directory", path)
        directory, name = self._parent(path)
        directory.change(lambda names: names.pop(name, None))

    def free_bytes(self, path: str) -> int:
        return max(0, self.capacity_bytes - _used_bytes(self.root))

    def total_bytes(self, path: str) -> int:
        return self.capacity_bytes

    def fits_quota(self, size_bytes: int) -> bool:
        del size_bytes
        return True

    def release_quota_reserve(self, free_bytes: int) -> None:
        pass

    def lacks_inodes(self, path: str) -> bool:
        return False

    def lock(self, path: str) -> int:
        handle = self.open(path, create=True)
        if path in self._locks.values():
            self.close(handle)
            raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN), path)
        self._locks[handle] = path
        return handle

    # ---- within

    def _enter(self, operation: str, path: str) -> None:
        self.calls.append((operation, path))
        for index, (name, part, error_number, due) in enumerate(self._faults):
            if name == operation and part in path:
                self._faults[index] = name, part, error_number, range(max(due.start - 1, 0), due.stop - 1)
                if due.start == 0:
                    if due.stop == 1:
                        del self._faults[index]
                    raise OSError(error_number, os.strerror(error_number), path)

    def _open_file(self, handle: int) -> tuple[SimulatedFile, str]:
        if handle not in self._handles:
            raise OSError(errno.EBADF, os.strerror(errno.EBADF))
        return self._handles[handle]

    def _find(self, path: str) -> Node | None:
        node: Node | None = self.root
        for name in path.split("/") if path not in {"", "."} else ():
            if not isinstance(node, SimulatedDirectory):
                return None
            node = node.live.get(name)
        return node

    def _parent(self, path: str) -> tuple[SimulatedDirectory, str]:
        folder, _, name = path.rpartition("/")
        node = self._find(folder)
        if not isinstance(node, SimulatedDirectory):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        return node, name
