"""Makes a small disk, and fills a disk to its last byte."""

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.programs import skip_without

MIB = 1 << 20


def occupy(ballast: Path) -> None:
    """Take every free byte of the disk."""
    with ballast.open("wb", buffering=0) as file, contextlib.suppress(OSError):
        while file.write(bytes(MIB // 16)):
            pass


@contextlib.contextmanager
def mounted_disk(mount_point: Path, size_bytes: int, kind: str = "tmpfs") -> Iterator[Path]:
    """A tmpfs, or another file system in an image beside it; skips the test without the right to mount."""
    skip_without("mount")
    mount_point.mkdir()
    command = ["mount", "-t", "tmpfs", "-o", f"size={size_bytes}", "tmpfs", str(mount_point)]
    image = mount_point.with_suffix(".img")
    if kind != "tmpfs":
        skip_without(f"mkfs.{kind}")
        with image.open("wb") as file:
            file.truncate(size_bytes)
        subprocess.run([f"mkfs.{kind}", "-q", str(image)], capture_output=True, check=True)
        command = ["mount", "-o", "loop", str(image), str(mount_point)]
    mounted = subprocess.run(command, capture_output=True, text=True, check=False)
    if mounted.returncode != 0:
        reason = "needs the right to mount" if kind == "tmpfs" else "not applicable: this machine can't mount"
        pytest.skip(f"{reason} {kind}: {mounted.stderr.strip()}")
    try:
        yield mount_point
    finally:
        if subprocess.run(["umount", str(mount_point)], check=False).returncode != 0:
            subprocess.run(["umount", "--lazy", str(mount_point)], check=True)
        image.unlink(missing_ok=True)
