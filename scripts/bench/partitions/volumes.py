"""Imitates cloud volumes: ext4 on a loop device, whose writes are limited in number and bytes, and take a fixed time.

It needs Linux, root, /dev/fuse and loop devices. Each step of setting a volume up is undone at the end, in the opposite
order. That includes the setting of the loop device, which the kernel would keep for the device's next user.
"""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from scripts.bench.partitions import volume_server
from scripts.bench.partitions.volume_server import Limits
from scripts.bench.peers.processes import wait_or_kill

VOLUME_BYTES: Final = 16 << 30
"""The backing file is sparse, so it takes only as much space as was written."""
PROGRAMS: Final = ("losetup", "mkfs.ext4", "mount", "umount")
SERVER_END_S_MAX: Final = 60
"""A volume's server ends with its last user, and a lazy unmount does not wait for that user."""


class Volume(NamedTuple):
    """`device` is the folder of its loop device in /sys/block."""

    device: Path

    def writes_count(self) -> int:
        """Return how many writes the device has finished."""
        return int((self.device / "stat").read_text(encoding="ascii").split()[4])


def missing_requirement() -> str | None:
    """Return what this machine lacks for a volume, or None if it has everything."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return "root on Linux"
    lacking = [device for device in ("/dev/fuse", "/dev/loop-control") if not Path(device).exists()]
    lacking += [program for program in PROGRAMS if shutil.which(program) is None]
    return ", ".join(lacking) or None


def end_at_signals() -> None:
    """Let a signal end the bench, and no second signal interrupt the removal of its nodes and volumes."""
    endings = signal.SIGINT, signal.SIGTERM, signal.SIGHUP

    def on_signal(number: int, _: object) -> None:
        for ending in endings:
            signal.signal(ending, signal.SIG_IGN)
        sys.exit(128 + number)

    for ending in endings:
        signal.signal(ending, on_signal)


@contextmanager
def limited_volume(mount_point: Path, limits: Limits) -> Iterator[Volume]:
    """Mount a new volume on the empty folder `mount_point`. Its own files lie beside that folder."""
    backing, served = (mount_point.with_name(f".{mount_point.name}.{ending}") for ending in ("backing", "served"))
    with ExitStack() as undo:
        for file in (backing, served):
            file.touch(exist_ok=False)
            undo.callback(file.unlink)
        os.truncate(backing, VOLUME_BYTES)
        # Without these options, ext4 would fill its tables in the background, and use up the volume's operations.
        _run("mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", backing)
        undo.enter_context(_served(backing, served, limits))
        undo.callback(_detach, served)
        device = _run("losetup", "--find", "--show", "--direct-io=on", served)
        volume = Volume(Path("/sys/block", Path(device).name))
        cache = volume.device / "queue/write_cache"
        undo.callback(cache.write_text, cache.read_text(encoding="ascii"))
        cache.write_text("write through", encoding="ascii")  # such volumes have no cache that needs a flush
        undo.callback(_unmount, mount_point)
        _run("mount", "-o", "noatime", device, mount_point)
        yield volume


@contextmanager
def _served(backing: Path, served: Path, limits: Limits) -> Iterator[None]:
    """Let the file `served` show the content of `backing`, within the limits."""
    with ExitStack() as undo, Path("/dev/fuse").open("r+b", buffering=0) as device:
        fuse = device.fileno()
        options = f"fd={fuse},rootmode=100000,user_id=0,group_id=0"
        undo.callback(_unmount, served)
        _run("mount", "--internal-only", "-t", "fuse", "-o", options, "kraft-volume", served, descriptors=[fuse])
        # The server has its own session, so Ctrl-C does not reach it. It must serve until ext4 is unmounted.
        command = [sys.executable, volume_server.__file__, str(fuse), str(backing), *map(str, limits)]
        server = subprocess.Popen(command, pass_fds=[fuse], start_new_session=True)
        device.close()  # if the server dies, requests then fail instead of waiting for ever
        try:
            yield
        finally:
            undo.close()
            wait_or_kill(server, timeout_s=SERVER_END_S_MAX)


def _detach(served: Path) -> None:
    for device in _run("losetup", "--noheadings", "--output", "NAME", "--associated", served).split():
        _run("losetup", "--detach", device)


def _unmount(mount_point: Path) -> None:
    """Unmount the folder if it is mounted. If it is still in use, the kernel finishes that after its last user."""
    if subprocess.run(["umount", mount_point], capture_output=True, check=False, start_new_session=True).returncode:
        subprocess.run(["umount", "--lazy", mount_point], capture_output=True, check=False, start_new_session=True)


def _run(*words: str | Path, descriptors: Sequence[int] = ()) -> str:
    answer = subprocess.run(
        words, capture_output=True, text=True, check=False, pass_fds=descriptors, start_new_session=True
    )
    if answer.returncode:
        sys.exit(f"bench: {' '.join(map(str, words))} failed: {answer.stderr.strip()}")
    return answer.stdout.strip()
