"""The types of the mounted file systems, which only Linux tells by a device's number."""

import os
from pathlib import Path


def file_system_of(device: int) -> str:
    """Return the type of the file system with this device number, such as `ext4`, or "" if it is unknown (proc(5))."""
    wanted = f"{os.major(device)}:{os.minor(device)}"
    try:
        rows = [line.split() for line in Path("/proc/self/mountinfo").read_bytes().splitlines()]
    except OSError:
        return ""
    return next((os.fsdecode(row[row.index(b"-") + 1]) for row in rows if row[2] == wanted.encode()), "")
