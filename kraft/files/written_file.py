"""Remembers what a node has written to a file of the quorum, so that it can notice damage while it runs.

The node needs these files only at its next start. By then its memory is gone, which is the only safe source for a
repair: another copy on disk could be older, and take back a vote or an entry (S16).
"""

import errno

import crc32c

from kraft.files.disk import Disk


class WrittenFile:
    """The size and the CRC that one file must have. A file that is replaced gets a new `WrittenFile`."""

    __slots__ = ("_may_grow", "_size_and_crc", "name")

    def __init__(self, name: str, data: bytes | memoryview, *, may_grow: bool = False) -> None:
        self.name = name
        self._may_grow = may_grow
        self._size_and_crc = len(data), crc32c.crc32c(data)

    def extend(self, data: bytes) -> None:
        """Note that `data` was appended and synced."""
        size_bytes, crc = self._size_and_crc
        self._size_and_crc = size_bytes + len(data), crc32c.crc32c(data, crc)

    def is_damaged(self, disk: Disk) -> bool:
        """Read the file from the disk, and return whether it is missing, unreadable or not as it was written.

        Any thread may call this, also while the file grows. The result means nothing if the file was replaced
        meanwhile. Raises OSError if the failure says nothing about the file, such as a lack of file descriptors.
        """
        size_bytes, crc = self._size_and_crc
        try:
            data = disk.read(self.name)
        except OSError as error:
            if error.errno != errno.EIO:
                raise
            return True
        known = memoryview(data or b"")[: size_bytes if self._may_grow else None]
        return (len(known), crc32c.crc32c(known)) != (size_bytes, crc)
