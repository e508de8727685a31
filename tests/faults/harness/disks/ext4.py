"""A real ext4 on a loop device of the test's own, whose power can fail.

A power failure shuts the file system down without flushing anything, as `xfs_io -c shutdown` does. So the real kernel
decides what was durable, and the test depends on none of the assumptions of `power_failure.py`.
"""

import contextlib
import fcntl
import os
import shutil
import struct
import subprocess
from collections.abc import Iterator
from pathlib import Path

SIZE_BYTES = 8 << 30
"""Large enough for a node to create a redo log by default. The image is sparse."""
SHUTDOWN = 0x8004587D
"""EXT4_IOC_SHUTDOWN of <linux/ext4.h>."""
WITHOUT_FLUSHING = 2
"""EXT4_GOING_FLAGS_NOLOGFLUSH: neither the data nor the file system's journal is written any more."""


class NoExt4Error(Exception):
    """This machine does not let the test mount a file system."""


class Ext4:
    """The file system in the file `image`, which is mounted at `mount_point`."""

    def __init__(self, image: Path, mount_point: Path) -> None:
        self.mount_point = mount_point
        self._image = image

    def mount(self) -> None:
        # The kernel frees the loop device when the file system is unmounted.
        run("mount", "-o", "loop", self._image, self.mount_point)

    def sync(self) -> None:
        run("sync", "--file-system", self.mount_point)

    def fail_power(self) -> None:
        """Lose all that is not durable, and mount what is left. No process may use the file system any more."""
        assert self.mount_point.is_mount(), "the shutdown must hit no other file system"
        handle = os.open(self.mount_point, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.ioctl(handle, SHUTDOWN, struct.pack("I", WITHOUT_FLUSHING))
        finally:
            os.close(handle)
        run("umount", self.mount_point)
        # A mount namespace that another test has made meanwhile keeps the dead file system alive, and `mount` would
        # bring that one back. A copy of the image gets a loop device of its own.
        copy = self._image.with_suffix(".copy")
        run("cp", "--sparse=always", self._image, copy)
        copy.replace(self._image)
        self.mount()


@contextlib.contextmanager
def mounted_ext4(folder: Path) -> Iterator[Ext4]:
    """Make a file system in `folder`, and unmount it at the end. Raises NoExt4Error.

    After a failure the image stays, and can be mounted again.
    """
    if os.geteuid() != 0 or not Path("/dev/loop-control").exists() or not shutil.which("mkfs.ext4"):
        raise NoExt4Error("a real power cut needs root, loop devices and mkfs.ext4")
    image, mount_point = folder / "ext4.image", folder / "ext4"
    mount_point.mkdir()
    image.touch()
    os.truncate(image, SIZE_BYTES)
    run("mkfs.ext4", "-q", "-E", "lazy_itable_init=0", image)
    disk = Ext4(image, mount_point)
    try:
        disk.mount()
    except AssertionError as error:
        raise NoExt4Error(f"a real power cut needs the right to mount a loop device: {error}") from None
    try:
        yield disk
    finally:
        if mount_point.is_mount():
            run("umount", "--lazy", mount_point)
    image.unlink()


def run(*words: str | Path) -> str:
    """Run a program that must succeed, and return what it prints."""
    answer = subprocess.run(words, capture_output=True, text=True, check=False)
    assert answer.returncode == 0, f"{words[0]}: {answer.stderr.strip()}"
    return answer.stdout.strip()
