"""A disk below a real file system that records all writes, and then shows what a power failure could have left.

A *moment* is a size of the recording. The state at a moment has all writes that a finished flush covers, and any of the
other finished writes' blocks. That is all that a disk with a write cache promises.
"""

import bisect
import contextlib
import ctypes
import os
import random
import stat
import subprocess
import sys
from collections import deque
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from tests.faults.harness.disks.ext4 import SIZE_BYTES, run
from tests.faults.harness.network.own_namespace import bring_loopback_up
from tests.faults.recorded import device
from tests.faults.recorded.device import BLOCK_BYTES, EVENT, FILLER

MKFS = {
    "ext4": ("mkfs.ext4", "-q", "-b", "4096", "-E", "lazy_itable_init=0,lazy_journal_init=0"),
    "xfs": ("mkfs.xfs", "-q", "-s", "size=4096"),
    "btrfs": ("mkfs.btrfs", "-q"),
}
CLONE_NEWNS, CLONE_NEWNET, MNT_DETACH = 0x20000, 0x40000000, 2


class Event(NamedTuple):
    """A write, or a flush if it has no content. It has arrived at `arrival`, and is still unfinished at `moment`."""

    moment: int
    arrival: int
    position: int
    content: bytes


class RecordingDisk:
    """A new file system in `folder`. A process can record only once, and needs root for it."""

    def __init__(self, folder: Path, file_system: str) -> None:
        self.mount_point = folder / "disk"
        self.events: list[Event] = []
        self._folder = folder
        self._empty, self._recording = folder / "empty.image", folder / "recording"
        self.mount_point.mkdir()
        self._empty.touch()
        os.truncate(self._empty, SIZE_BYTES)
        run(*MKFS[file_system], self._empty)

    def now(self) -> int:
        return self._recording.stat().st_size

    @contextlib.contextmanager
    def recording(self, seed: int) -> Iterator[None]:
        """Mount the file system, and fill `events` at the end. The process gets mounts and ports of its own."""
        file = self._folder / "device"
        file.touch()
        fuse = os.open("/dev/fuse", os.O_RDWR | os.O_NONBLOCK)
        image = os.open(self._copy(self._empty, "live.image"), os.O_RDWR)
        handles = fuse, image, os.open(self._recording, os.O_WRONLY | os.O_CREAT)
        command = [sys.executable, "-P", device.__file__, *map(str, (*handles, seed))]
        # The device stays outside the new namespace. As its last process, it would wait for itself to unmount.
        with subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0, pass_fds=handles) as process:
            _call("unshare", CLONE_NEWNS | CLONE_NEWNET)
            run("mount", "--make-rprivate", "/")
            bring_loopback_up()
            options = f"fd={fuse},rootmode={stat.S_IFREG:o},user_id=0,group_id=0"
            _call("mount", b"recording", bytes(file), b"fuse", 0, options.encode())
            for handle in handles:
                os.close(handle)
            process.stdin.write(b"\n")
            try:
                with self._mounted(file, "--direct-io=on"):
                    yield
                    end = self.now()
            finally:
                _call("umount2", bytes(file), MNT_DETACH)
        with self._recording.open("rb") as recording:
            while (moment := recording.tell()) < end:
                position, size_bytes, arrival = EVENT.unpack(recording.read(EVENT.size))
                self.events.append(Event(moment, arrival, position, recording.read(size_bytes)))

    def flushes(self) -> list[int]:
        """Return the moments just before a flush ends, when the cache is fullest."""
        return [event.moment for event in self.events if not event.content]

    def overtaken_writes(self) -> list[int]:
        """Return the moments at which a write of records is unfinished, although two flushes have ended meanwhile."""
        flushes = self.flushes()
        return [
            event.moment
            for event in self.events
            if FILLER.encode() in event.content[:BLOCK_BYTES]
            and bisect.bisect(flushes, event.moment) - bisect.bisect_left(flushes, event.arrival) >= 2
        ]

    def states(self, moments: Iterable[int], kept_shares: tuple[float, ...], chance: random.Random) -> Iterator[int]:
        """Yield each moment while its state is mounted. One of `kept_shares` of the unflushed blocks survives."""
        durable, events, cached = self._copy(self._empty, "durable.image"), deque(self.events), deque[Event]()
        for moment in sorted(moments):
            with durable.open("r+b") as image:
                while events and events[0].moment < moment:
                    if (event := events.popleft()).content:
                        cached.append(event)
                    while not event.content and cached and cached[0].moment < event.arrival:
                        write = cached.popleft()
                        os.pwrite(image.fileno(), write.content, write.position)
            state, share = self._copy(durable, "state.image"), chance.choice(kept_shares)
            with state.open("r+b") as image:
                for write in cached:
                    for at in range(0, len(write.content), BLOCK_BYTES):
                        if chance.random() < share:
                            os.pwrite(image.fileno(), write.content[at : at + BLOCK_BYTES], write.position + at)
            with self._mounted(state):
                yield moment

    def _copy(self, image: Path, name: str) -> Path:
        run("cp", "--sparse=always", "--remove-destination", image, self._folder / name)
        return self._folder / name

    @contextlib.contextmanager
    def _mounted(self, image: Path, *options: str) -> Iterator[None]:
        loop = run("losetup", "--find", "--show", f"--sector-size={BLOCK_BYTES}", *options, image)
        try:
            run("mount", loop, self.mount_point)
        finally:
            run("losetup", "--detach", loop)  # the kernel defers that until the file system is unmounted
        try:
            yield
        finally:
            run("umount", "--lazy", self.mount_point)


def _call(name: str, *arguments: bytes | int) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments):
        raise OSError(ctypes.get_errno(), f"{name}: {os.strerror(ctypes.get_errno())}")
