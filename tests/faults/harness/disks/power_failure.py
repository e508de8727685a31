"""Simulates a power failure: undoes changes on a dead node's disk that were not synced.

`failing_calls.c` records every change before it is made, and every successful sync. The seed draws what a disk may do:
of each file's unsynced changes a prefix is kept, the next one may be torn, and lost bytes at the end may read as zeros;
of each directory's unsynced renames, creations and deletions a prefix is kept. Synced data is never changed.

Any page of the kept writes may be lost too, which leaves holes of zeros. Of a durable write (O_DSYNC) that was in
flight, any blocks or sectors are kept.

Holes in all replicas of a partition need an operator (S18). So a caller can spare a node's segments, which then lose
only pages that the redo log has a copy of. This module searches for the copies, so it knows nothing of their format.
"""

import bisect
import random
import shutil
import struct
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

ENTRY = struct.Struct("<IIQQQqqqqII")
MAGIC = 0x4B524654
WRITE, TRUNCATE, SYNC_BEGIN, SYNC_END, CREATE, RENAME, UNLINK, MAKE_DIRECTORY, REMOVE_DIRECTORY = range(1, 10)
DURABLE_WRITE, DURABLE_WRITE_END, DURABLE_WRITE_FAILED, PROCESS_BEGIN = range(10, 14)
CONTENT = {WRITE, TRUNCATE, DURABLE_WRITE}
NAMES = {CREATE, RENAME, UNLINK, MAKE_DIRECTORY, REMOVE_DIRECTORY}
TORN_SHARE, ZEROS_SHARE, LOST_PAGES_SHARE = 0.5, 0.25, 0.5
PAGE_BYTES, SECTOR_BYTES = 4096, 512
REDO_LOG = "redo-log"
"""The name of the redo log in a log directory."""


@dataclass(frozen=True, slots=True)
class Change:
    """One entry: a change of a file's content, with the old bytes, or of a name."""

    kind: int
    sequence: int
    inode: int
    parent: int
    offset: int
    length: int
    old_size: int
    saved: int
    first: bytes
    second: bytes

    @property
    def group(self) -> int:
        """The inode of the file or directory whose sync makes the change durable."""
        return self.inode if self.kind in CONTENT else self.parent


@dataclass(frozen=True, slots=True)
class Taken:
    """How much the power failure has undone."""

    writes: int
    names: int
    torn: int
    durable_writes: int
    """The writes to the redo log that were in flight, and have lost some of their bytes or all."""
    pages: int
    """The lost pages of the writes that were kept otherwise."""

    @property
    def counts(self) -> Counter[str]:
        """The figures under the names that a campaign prints."""
        return Counter({
            "writes taken back": self.writes,
            "names taken back": self.names,
            "writes to the redo log torn": self.durable_writes,
            "pages lost": self.pages,
        })  # fmt: skip


def undo_unsynced(
    journal: Path, node_directory: Path, chance: random.Random, *, spares_segments: bool = False
) -> Taken:
    """Undo unsynced changes on a dead node's disk, and empty the journal."""
    changes = list(read(journal / "journal"))
    unsynced = _not_durable(changes)
    lost, torn = _choose([change for change in unsynced if change.kind != DURABLE_WRITE], chance)
    names = [change for change in lost if change.kind not in CONTENT]
    writes = [change for change in lost if change.kind in CONTENT]
    for change in reversed(names):
        _undo_name(change, journal)
    files = {path.stat().st_ino: path for path in node_directory.rglob("*") if path.is_file()}
    sizes = {inode: path.stat().st_size for inode, path in files.items()}
    exposed = _writes_since_truncation(unsynced, files)
    if spares_segments:
        appends = [change for change in exposed if files[change.inode].suffix == ".log"]
        spared = set(appends).difference(_covered(appends, unsynced, changes, files))
        exposed = [change for change in exposed if change not in spared]
    in_flight = [change for change in unsynced if change.kind == DURABLE_WRITE and change.inode in files]
    torn_count = sum(_tear(files[change.inode], change, changes, chance) for change in reversed(in_flight))
    for change in reversed(writes):
        if change.inode in files:
            _undo_content(files[change.inode], change, torn.get(change.sequence, 0))
    for inode in sorted({change.inode for change in writes if change.kind == WRITE} & files.keys()):
        if chance.random() < ZEROS_SHARE:
            _leave_zeros(files[inode], sizes[inode], chance)
    lost_sequences = {change.sequence for change in lost} - torn.keys()
    pages_count = _lose_pages([change for change in exposed if change.sequence not in lost_sequences], files, chance)
    shutil.rmtree(journal)
    journal.mkdir()
    return Taken(len(writes), len(names), len(torn), torn_count, pages_count)


def read(file: Path) -> Iterator[Change]:
    """Yield the entries by sequence; an incomplete last entry was never followed by its change."""
    content = file.read_bytes() if file.exists() else b""
    found = []
    position = 0
    while position + ENTRY.size <= len(content):
        magic, kind, sequence, inode, parent, offset, length, old_size, saved, *sizes = ENTRY.unpack_from(
            content, position
        )
        assert magic == MAGIC, f"{file}: no entry at {position}"
        position += ENTRY.size
        first, second = content[position : position + sizes[0]], content[position + sizes[0] : position + sum(sizes)]
        position += sum(sizes)
        if position <= len(content):
            found.append(Change(kind, sequence, inode, parent, offset, length, old_size, saved, first, second))
    yield from sorted(found, key=lambda change: change.sequence)


def _not_durable(changes: Iterable[Change]) -> list[Change]:
    """The changes of each file or directory since the start of its last successful sync."""
    changes = list(changes)
    durable: dict[int, int] = defaultdict(int)
    for change in changes:
        if change.kind == SYNC_END:
            durable[change.inode] = max(durable[change.inode], change.offset)
    ended = _ended_durable_writes(changes)
    noted = (change for change in changes if change.kind in CONTENT | NAMES and change.sequence not in ended)
    return [change for change in noted if change.sequence > durable[change.group]]


def _ended_durable_writes(changes: list[Change]) -> set[int]:
    """Return the sequence numbers of the durable writes that have succeeded.

    The kernel finishes the writes of a killed process before that process is gone. So a write that was in flight has
    succeeded too, if another process has begun since.
    """
    ended, in_flight = set[int](), set[int]()
    for change in changes:
        if change.kind == DURABLE_WRITE:
            in_flight.add(change.sequence)
        elif change.kind == DURABLE_WRITE_FAILED:
            in_flight.discard(change.offset)
            ended.discard(change.offset)
        elif change.kind == DURABLE_WRITE_END:
            ended.add(change.offset)
        elif change.kind == PROCESS_BEGIN:
            ended |= in_flight
            in_flight.clear()
    return ended


def _choose(candidates: list[Change], chance: random.Random) -> tuple[list[Change], dict[int, int]]:
    """Draw the lost changes, and how many bytes of each torn one are kept."""
    groups: dict[tuple[bool, int], list[Change]] = defaultdict(list)
    for change in candidates:
        groups[change.kind in CONTENT, change.group].append(change)
    lost: list[Change] = []
    torn: dict[int, int] = {}
    for (is_content, _), changes in sorted(groups.items()):
        kept = chance.choice((0, chance.randint(0, len(changes))))
        lost += changes[kept:]
        if is_content and kept < len(changes) and changes[kept].length > 1 and chance.random() < TORN_SHARE:
            torn[changes[kept].sequence] = chance.randrange(1, changes[kept].length)
    return sorted(lost, key=lambda change: change.sequence), torn


def _undo_content(path: Path, change: Change, kept_bytes: int) -> None:
    with path.open("r+b") as file:
        file.seek(change.offset)
        kept = file.read(kept_bytes)
        file.seek(change.offset)
        file.write(change.first)
        file.truncate(change.old_size)
        if kept:
            file.seek(change.offset)
            file.write(kept)


def _leave_zeros(path: Path, size_bytes: int, chance: random.Random) -> None:
    """Extend the file with zeros: its size reached the disk, the data did not."""
    now = path.stat().st_size
    if size_bytes > now:
        with path.open("r+b") as file:
            file.truncate(now + min(size_bytes - now, chance.choice((1, 61, PAGE_BYTES, size_bytes))))


def _tear(path: Path, write: Change, changes: list[Change], chance: random.Random) -> bool:
    """Give some blocks or sectors of a durable write their old bytes back, and return whether there were any.

    A write that has failed may be old. Its ranges that were written again since then keep their newer bytes.
    """
    later = [
        one for one in changes if one.kind in CONTENT and one.inode == write.inode and one.sequence > write.sequence
    ]
    step, lost_share = chance.choice((PAGE_BYTES, SECTOR_BYTES)), chance.choice((1.0, 0.5, 0.5, 0.1))
    old, is_torn = write.first.ljust(write.length, b"\0"), False
    with path.open("r+b") as file:
        for start in range(0, write.length, step):
            at = write.offset + start
            is_replaced = any(one.offset < at + step and at < one.offset + one.length for one in later)
            if chance.random() < lost_share and not is_replaced:
                file.seek(at)
                file.write(old[start : start + step])
                is_torn = True
    return is_torn


def _writes_since_truncation(unsynced: list[Change], files: dict[int, Path]) -> list[Change]:
    truncated_at = {change.inode: change.sequence for change in unsynced if change.kind == TRUNCATE}
    writes = (change for change in unsynced if change.kind == WRITE and change.inode in files)
    return [change for change in writes if change.sequence > truncated_at.get(change.inode, 0)]


def _covered(
    appends: list[Change], unsynced: list[Change], changes: list[Change], files: dict[int, Path]
) -> list[Change]:
    """Return the appends whose bytes a later, successful write has put into the redo log."""
    covered = []
    for inode, ring in files.items():
        own = [change for change in appends if files[change.inode].parent.parent == ring.parent]
        if ring.name != REDO_LOG or not own:
            continue
        writes = [one for one in changes if one.kind == DURABLE_WRITE and one.inode == inode]
        copies = _remains(ring, [one for one in writes if one.sequence > own[0].sequence], unsynced)
        sequences = [sequence for sequence, _ in copies]
        for append in own:
            content = _content(files[append.inode], append)
            later = copies[bisect.bisect(sequences, append.sequence) :]
            if content and any(content in copy for _, copy in later):
                covered.append(append)
    return covered


def _remains(ring: Path, writes: list[Change], unsynced: list[Change]) -> list[tuple[int, bytes]]:
    """Return the sequence number and the bytes of each successful write that no later one has overwritten."""
    doubtful, overwritten, remains = {change.sequence for change in unsynced}, set[int](), []
    for write in reversed(writes):
        blocks = range(write.offset, write.offset + write.length, PAGE_BYTES)
        if write.sequence not in doubtful and overwritten.isdisjoint(blocks):
            remains.append((write.sequence, _content(ring, write)))
        overwritten.update(blocks)
    return remains[::-1]


def _content(path: Path, write: Change) -> bytes:
    with path.open("rb") as file:
        file.seek(write.offset)
        return file.read(write.length)


def _lose_pages(writes: list[Change], files: dict[int, Path], chance: random.Random) -> int:
    """Undo these writes in some of their pages, and return the number of these pages."""
    is_lost: defaultdict[tuple[int, int], bool] = defaultdict(lambda: chance.random() < LOST_PAGES_SHARE)
    for write in reversed(writes):
        old = write.first.ljust(write.length, b"\0")
        end = min(write.offset + write.length, files[write.inode].stat().st_size)
        with files[write.inode].open("r+b") as file:
            start = write.offset
            while start < end:
                page_end = min(start - start % PAGE_BYTES + PAGE_BYTES, end)
                if is_lost[write.inode, start // PAGE_BYTES]:
                    file.seek(start)
                    file.write(old[start - write.offset : page_end - write.offset])
                start = page_end
    return sum(is_lost.values())


def _undo_name(change: Change, journal: Path) -> None:
    first, second = Path(change.first.decode()), Path(change.second.decode() or "/nowhere")
    match change.kind:
        case k if k == CREATE:
            first.unlink(missing_ok=True)
        case k if k == MAKE_DIRECTORY:
            shutil.rmtree(first, ignore_errors=True)
        case k if k == REMOVE_DIRECTORY and first.parent.exists():
            first.mkdir(exist_ok=True)
        case k if k == UNLINK:
            _give_back(change, journal, first)
        case k if k == RENAME:
            if second.exists() and first.parent.exists():
                second.rename(first)
            _give_back(change, journal, second)


def _give_back(change: Change, journal: Path, path: Path) -> None:
    if change.saved and path.parent.exists() and not path.exists():
        saved = journal / f"{change.saved >> 32}.{change.saved & 0xFFFFFFFF}"
        path.hardlink_to(saved)
