"""Replays the redo log when a directory is opened, takes it into use when appends need it, and empties it at the end.

The ring is created and taken into use in another thread, and the logs are synced one by one meanwhile. So the start of
a node does not wait for it, and a node without small appends neither writes it nor imports the package `redo`.

Releases before 0.4.0 would open a directory without a replay, and take the missing records for torn writes. So before
the first entry, the directory is *marked* with `version=2` in its `meta.properties`, which those releases refuse. The
mark also shows that a missing file is a loss (S26).
"""

from __future__ import annotations

import errno
import re
import shlex
from contextlib import contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from logstore.files.deletion import unlink_all
from logstore.storage import OUT_OF_SPACE, TRANSIENT_ERRORS, read_whole_file, write_fully

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from logstore.files.checkpoints import PartitionKey
    from logstore.files.disk import Disk
    from logstore.flusher import Flusher, Job
    from logstore.redo.frame_write import WriteQueue
    from logstore.redo.frames import Header
    from logstore.redo.redo_log import RedoLog
    from logstore.redo.ring_reader import Ring
    from logstore.storage import DurableFile, Storage

FILE_NAME: Final = "redo-log"
IDENTITY_FILE: Final = "meta.properties"
DOUBT_FILE: Final = ".kraft_doubtful_frame"
"""An empty file that keeps `has_doubtful_frame` from the replay until the controller knows of it."""
START_BYTES: Final = 2 << 20
"""The space that a start may need beyond the replay, for checkpoints and other small files."""
MISSING: Final = "it is missing"
AUTOMATIC: Final = -1
AUTOMATIC_BYTES: Final = 64 << 20
AUTOMATIC_DISK_BYTES_MIN: Final = 4 << 30
AUTOMATIC_AFTER_APPENDS: Final = 1000
"""The small appends after which the file is created by default. A short trial of Kraft does not pay for it."""
SIZE_BYTES_MIN: Final = 64 << 10
RETRY_AFTER_TICKS: Final = 60
WIPE_INTERVAL_MS: Final = 12 * 3_600_000
"""How often the records that are left in the ring's free space are overwritten (E1)."""
FIRST_WIPE_MS: Final = 600_000
"""The time from the start to the first wipe. It is short, because a node may never run for a whole interval."""
_NOT_ALLOWED: Final = frozenset({errno.EACCES, errno.EPERM, errno.EINVAL})
"""The errors of a healthy disk that allows no ring: `meta.properties` is read-only, or direct writes are refused."""
_HARMLESS: Final = TRANSIENT_ERRORS | _NOT_ALLOWED | {errno.ENOENT}
"""The errors after which the directory goes on without a ring. The next tick looks after a file that is missing."""
_VERSION: Final = re.compile(rb"^[ \t]*version[ \t]*[=:][ \t]*([12])[ \t]*\r?$", re.MULTILINE)


class RedoSettings(NamedTuple):
    """`size_bytes` is the setting `log.redo.bytes`. `random_bytes` returns at least eight unpredictable bytes."""

    size_bytes: int
    random_bytes: Callable[[], bytes]
    queue: WriteQueue | None = None


class Replayed(NamedTuple):
    """The result of a replay. With `damage`, every log of the directory may lack records."""

    size_bytes: int = 0
    lacking: frozenset[PartitionKey] = frozenset()
    damage: str | None = None
    unreadable: tuple[int, ...] = ()
    """The positions of the blocks that the disk could not read. No needed frame can have been there."""


def is_marked(storage: Storage, directory: str) -> bool:
    """Return whether a log directory has ever used a redo log. Raises OSError."""
    try:
        found = _VERSION.findall(read_whole_file(storage, f"{directory}/{IDENTITY_FILE}"))
    except FileNotFoundError:
        return False
    return b"2" in found


def _mark(storage: Storage, directory: str) -> None:
    """Change the version in `meta.properties` to 2, durably.

    One byte is overwritten in place. That is atomic, and keeps the inode, by which a node notices that it was copied.
    """
    path = f"{directory}/{IDENTITY_FILE}"
    text = read_whole_file(storage, path)
    handle = storage.open(path)
    try:
        if found := _VERSION.search(text):
            write_fully(storage, handle, b"2", found.start(1))
        else:
            write_fully(storage, handle, b"\nversion=2\n", len(text))
        storage.fsync(handle)
    finally:
        storage.close(handle)


class _Preparation:
    """The creation of the ring and the start of its use, or the wipe of an unused ring, which a thread runs."""

    def __init__(self, header: Header) -> None:
        self.header = header
        self.is_cancelled = False
        self.job: Job | None = None
        self.file: DurableFile | None = None
        self.error: OSError | None = None


class RedoKeeper:
    """Owns the file of one directory's redo log. While the ring is in use, `Disk.redo` has it."""

    def __init__(self, disk: Disk, flusher: Flusher, settings: RedoSettings | None) -> None:
        self.path = f"{disk.path}/{FILE_NAME}"
        self.replayed = Replayed()
        self.redone_bytes: dict[str, int] = {}
        """The position at which the last replayed entry of each segment file ends."""
        self.has_doubtful_frame = False
        """Whether a replay since the last `forget_doubt` has found a doubtful frame (`ring_reader.py`)."""
        self.on_replaced: Callable[[], object] = bool
        """Called when the file was deleted or truncated under the running node, and a new one has replaced it."""
        self._needed_bytes = 0
        self._has_holes = self._is_lost = False
        self._disk = disk
        self._flusher = flusher
        self._settings = settings or RedoSettings(0, bytes)
        self._size_bytes = 0
        """The size of the file, or 0 if the directory has never had one."""
        self._headers: tuple[Header | None, Header | None] | None = None
        """The copies of the header that the start has found, or None if the directory has never had a redo log."""
        self._salt = b""
        """The salt of this run. An attempt that has failed may have left it in the header, so the next one keeps it."""
        self._preparation: _Preparation | None = None
        self._in_use: RedoLog | None = None
        self._pause_ticks = 0
        self._wipe_at_ms: int | None = None
        self._has_old_frames = False
        """Whether the unused ring may still have records from before this start."""

    @property
    def usage(self) -> tuple[int, int]:
        """The bytes that a replay would read, and the size of the ring. Both are 0 while it is not in use."""
        redo = self._in_use
        return (0, 0) if redo is None else (redo.space.used_bytes, redo.space.capacity_bytes)

    def unfinished_ms(self) -> float | None:
        """Return how long the frame that is being written has taken so far, or None if there is none."""
        return None if self._in_use is None else self._in_use.unfinished_ms()

    # ---- opening

    def replay(self, names: list[str], start_offsets: Mapping[PartitionKey, int], *, was_clean_shutdown: bool) -> None:
        """Write the ring's entries into the segments, and set `replayed`. Call it before anything reads a segment.

        The ring keeps its entries until `empty`. Raises OSError.
        """
        storage = self._disk.storage
        directory = self._disk.path
        self.has_doubtful_frame = DOUBT_FILE in names
        if f"{FILE_NAME}.tmp" in names:
            unlink_all(storage, [f"{self.path}.tmp"])
        if FILE_NAME not in names:
            if IDENTITY_FILE in names and is_marked(storage, directory):
                self._headers = None, None
                self.replayed = Replayed(damage=None if was_clean_shutdown else MISSING)
            return
        from logstore.redo import ring_reader  # noqa: PLC0415 - only a directory with a redo log pays for it

        ring = ring_reader.read_ring(storage, self.path)
        self._headers = ring.headers
        self.replayed = Replayed(unreadable=ring.unreadable)
        if was_clean_shutdown and not any(ring.headers):
            return  # a clean stop has emptied the ring, so its damage has cost nothing
        if ring.unreadable and ring.damage:
            # The error may pass, so only an operator may give these blocks up.
            raise OSError(_unreadable_message(self.path, ring.unreadable[0]))
        if ring.frames or ring.damage:
            self._write_entries(ring, start_offsets)
        if ring.doubtful_position is not None:
            self.has_doubtful_frame = True
            storage.close(storage.open(f"{directory}/{DOUBT_FILE}", create=True))  # `empty` syncs the name

    def _write_entries(self, ring: Ring, start_offsets: Mapping[PartitionKey, int]) -> None:
        """Replay a ring. On a full disk, first free the parts of its file that no replay needs."""
        from logstore.redo import replay, ring_file  # noqa: PLC0415 - only a directory with a redo log pays for them

        storage = self._disk.storage
        directory = self._disk.path
        plan = replay.plan_replay(storage, directory, ring, start_offsets)
        self._needed_bytes = plan.needed_bytes + START_BYTES
        if storage.free_bytes(directory) < self._needed_bytes and (status := storage.status(self.path)) is not None:
            self._has_holes = True
            ring_file.release_space(storage, self.path, ring.unneeded_ranges(status.size_bytes))
        replay.replay(storage, directory, plan)
        for path, patches in plan.patches.items():
            self.redone_bytes[path] = max((position + len(content) for position, content in patches), default=0)
        size_bytes = sum(len(entry.content) for entries in ring.entries.values() for entry in entries)
        self.replayed = Replayed(size_bytes, frozenset(plan.lacking), ring.damage, ring.unreadable)

    @contextmanager
    def explaining_full_disk(self) -> Iterator[None]:
        """Give advice for a lack of space from `replay` to `empty`, because the large file invites its deletion."""
        try:
            yield
        except OSError as error:
            if error.errno not in OUT_OF_SPACE or not self._needed_bytes:
                raise
            raise OSError(
                f"the disk of {self._disk.path} is full ({error.strerror}): free {-(-self._needed_bytes >> 20)} MiB "
                f"there, then start the node again. The file {self.path} must stay, because it has acknowledged "
                "records that the partitions' files may lack"
            ) from None

    def empty(self) -> None:
        """Empty the ring after `replay`, and free its space if it is not to be used again. Raises OSError.

        What the replay has found lacking must be on disk before, because the next start can't find it again.
        """
        if self._headers is None:
            return
        from logstore.redo import frames, ring_file  # noqa: PLC0415 - only a directory with a redo log pays for them

        storage = self._disk.storage
        first, second = self._headers
        header = first or second
        status = storage.status(self.path)
        # A killed process may have left the unsynced deletion of a log, which must not return without its entries.
        storage.fsync_directory(self._disk.path)
        self._size_bytes = frames.RING_START
        if header is None or status is None or status.size_bytes < header.size_bytes or self.replayed.unreadable:
            ring_file.create_ring(storage, self.path, frames.RING_START)
            return
        if first != second or header.salt != frames.NO_SALT:
            ring_file.end_use(storage, self.path, header.size_bytes, second_first=first is not None and first != second)
        is_whole = status.size_bytes == header.size_bytes and not self._has_holes
        if is_whole and (self._settings.size_bytes or header.size_bytes == frames.RING_START):
            self._size_bytes = header.size_bytes
            self._has_old_frames = header.size_bytes > frames.RING_START
        else:
            ring_file.shrink_ring(storage, self.path)

    def forget_doubt(self) -> None:
        """Clear `has_doubtful_frame`, because the cluster's metadata has it now."""
        if self.has_doubtful_frame:
            self.has_doubtful_frame = False
            unlink_all(self._disk.storage, [f"{self._disk.path}/{DOUBT_FILE}"])

    # ---- while the node runs

    def tick(self) -> None:
        """Pace the ring's syncs, or take the ring into use if appends need it. Call it once a second."""
        disk = self._disk
        if disk.failure is not None:
            return
        if self._notices_loss():
            if self._in_use is None or self._in_use.retire():
                with suppress(OSError):  # the directory is offline
                    self.drain()
        elif self._in_use is not None:
            self._in_use.tick()
        elif self._pause_ticks:
            self._pause_ticks -= 1
        elif self._settings.size_bytes and disk.small_appends and self._preparation is None:
            self._prepare_if_worthwhile()

    def wipe_if_due(self, now_ms: int) -> None:
        """Begin to overwrite the ring's old records if it is time. Call it once a second, with a monotonic clock."""
        if self._wipe_at_ms is None:
            self._wipe_at_ms = now_ms + FIRST_WIPE_MS
        if now_ms < self._wipe_at_ms or self._preparation is not None:
            return
        self._wipe_at_ms = now_ms + WIPE_INTERVAL_MS
        if self._in_use is not None:
            self._in_use.begin_wipe()
        elif self._has_old_frames and not self._notices_loss() and self._disk.failure is None:
            from logstore.redo import frames  # noqa: PLC0415 - only a directory with a redo log pays for it

            # As a preparation, the wipe keeps the ring from being taken into use meanwhile.
            wipe = self._preparation = _Preparation(frames.Header(self._size_bytes, frames.NO_SALT))
            wipe.job = self._flusher.submit(partial(self._wipe_unused, wipe))

    def _wipe_unused(self, wipe: _Preparation) -> None:
        """Overwrite a ring that is not in use. This runs in another thread."""
        from logstore.redo import ring_file  # noqa: PLC0415 - only a directory with a redo log pays for it

        storage = self._disk.storage
        size_bytes = wipe.header.size_bytes
        try:
            if self._salt:  # a ring with a salt and no frame would count as damaged
                ring_file.end_use(storage, self.path, size_bytes)
            self._has_old_frames = not ring_file.zero_ring(storage, self.path, size_bytes, lambda: wipe.is_cancelled)
        except OSError as error:
            wipe.error = error
        self._flusher.post(partial(self._on_prepared, wipe))

    def _notices_loss(self) -> bool:
        """Return whether the file was deleted or truncated. Writes to it still succeed, but no replay finds them."""
        if self._size_bytes and self._preparation is None and not self._is_lost:
            try:
                status = self._disk.storage.status(self.path)
            except OSError as error:
                self._disk.fail(error)
            else:
                self._is_lost = status is None or status.size_bytes != self._size_bytes
        return self._is_lost

    def _replace_lost_file(self) -> None:
        """Put an empty file in the place of a lost one, which a later tick enlarges. The segments must be synced."""
        from logstore.redo import frames, ring_file  # noqa: PLC0415 - only a directory with a redo log pays for them

        disk = self._disk
        if disk.storage.status(identity := f"{disk.path}/{IDENTITY_FILE}") is None:
            raise FileNotFoundError(errno.ENOENT, "the log directory has lost its files", identity)
        try:
            ring_file.create_ring(disk.storage, self.path, frames.RING_START)
        except OSError as error:
            if error.errno in TRANSIENT_ERRORS:
                return  # the next tick tries again
            raise
        self._size_bytes = frames.RING_START
        self._salt = b""
        self._is_lost = False
        self.on_replaced()

    def _prepare_if_worthwhile(self) -> None:
        size_bytes = self._settings.size_bytes
        is_automatic = size_bytes == AUTOMATIC
        if is_automatic and self._size_bytes != AUTOMATIC_BYTES and self._disk.small_appends < AUTOMATIC_AFTER_APPENDS:
            return
        from logstore.redo import frames  # noqa: PLC0415 - only a directory with a redo log pays for it

        size_bytes = AUTOMATIC_BYTES if is_automatic else frames.whole_blocks(max(size_bytes, SIZE_BYTES_MIN))
        if not self._salt:
            # The lowest bit is set because a salt of zeros would say that the ring is not in use.
            salt = self._settings.random_bytes()[-frames.SALT_BYTES :]
            self._salt = salt[:-1] + bytes([salt[-1] | 1])
        preparation = _Preparation(frames.Header(size_bytes, self._salt))
        self._preparation = preparation
        preparation.job = self._flusher.submit(partial(self._prepare, preparation, is_automatic=is_automatic))

    def _prepare(self, preparation: _Preparation, *, is_automatic: bool) -> None:
        """Create the file if necessary, mark the directory and begin to use the ring. This runs in another thread."""
        from logstore.redo import redo_log, ring_file  # noqa: F401, PLC0415 - so the node's loop need not load them

        storage = self._disk.storage
        header = preparation.header
        try:
            exists = self._size_bytes == header.size_bytes
            if not exists and self._may_create(header.size_bytes, is_automatic=is_automatic):
                exists = ring_file.create_ring(storage, self.path, header.size_bytes, lambda: preparation.is_cancelled)
            if exists:
                self._size_bytes = header.size_bytes
                _mark(storage, self._disk.path)
                ring_file.begin_use(storage, self.path, header)
                preparation.file = storage.open_durable(self.path)
        except OSError as error:
            preparation.error = error
        self._flusher.post(partial(self._on_prepared, preparation))

    def _may_create(self, size_bytes: int, *, is_automatic: bool) -> bool:
        storage = self._disk.storage
        path = self._disk.path
        if storage.free_bytes(path) < self._disk.reserved_bytes + (4 if is_automatic else 1) * size_bytes:
            return False
        is_large = storage.total_bytes(path) >= AUTOMATIC_DISK_BYTES_MIN
        return not is_automatic or (is_large and storage.overwrites_in_place(path))

    def _on_prepared(self, preparation: _Preparation) -> None:
        if self._preparation is not preparation:
            return
        self._preparation = None
        if preparation.file is None:
            self._pause_ticks = RETRY_AFTER_TICKS
            if preparation.error is not None and preparation.error.errno not in _HARMLESS:
                self._disk.fail(preparation.error)
            return
        from logstore.redo.redo_log import RedoLog  # noqa: PLC0415 - only a directory with a redo log pays for it

        disk = self._disk
        queue = self._settings.queue
        self._in_use = RedoLog(disk, self._flusher, file=preparation.file, header=preparation.header, queue=queue)
        disk.redo = self._in_use

    # ---- the end

    def drain(self) -> bool:
        """Block until the segments have everything, and empty the ring. Return False if the ring is still needed."""
        preparation = self._preparation
        if preparation is not None and preparation.job is not None:
            preparation.is_cancelled = True
            preparation.job.result()
            self._on_prepared(preparation)
        disk = self._disk
        was_in_use = self._in_use is not None
        is_drained = self._in_use is None or self._in_use.drain()
        disk.redo = self._in_use = None
        is_lost = self._notices_loss()
        if is_drained and disk.failure is None and (was_in_use or is_lost):
            from logstore.redo.ring_file import end_use  # noqa: PLC0415 - only a directory with a redo log pays for it

            # The directory is synced first, because it may have the unsynced deletion of a log with entries.
            disk.attempt(partial(disk.storage.fsync_directory, disk.path))
            disk.attempt(
                self._replace_lost_file if is_lost else partial(end_use, disk.storage, self.path, self._size_bytes)
            )
        return is_drained


def _unreadable_message(path: str, position: int) -> str:
    old = shlex.quote(path)
    new = shlex.quote(f"{path}.new")
    return (
        f"the disk can't read {path} at byte {position}, and acknowledged records may be there. Repair the disk, then "
        "start the node again. Do not delete the file. To give up only its unreadable parts, run "
        f"`dd if={old} of={new} bs=4096 conv=noerror,sync,fsync; mv {new} {old}` as the node's user"
    )
