"""Ends a node of `kraft up` when its folder is deleted, renamed or replaced, because no command could find it then.

The node stands still from the moment it notices that. It writes by path, and the path may already lead to the folder of
a new cluster. For the same reason it ends as at a `kill -9`, which loses no acknowledged record. The quorum's thread
continues until then, but opens no file in another folder (`kraft/files/disk.py`).
"""

import asyncio
import os
import time
from pathlib import Path
from typing import Final

from broker.event_log import logger

POLL_INTERVAL_S: Final = 0.5
GONE_S: Final = 5.0
EXIT_GONE: Final = 1


class OwnFolder:
    """The folder that was at `path` when the node started."""

    def __init__(self, path: Path) -> None:
        """`path` must be the working directory, which keeps a new folder from getting its inode. Raises OSError."""
        self._path = path
        self._status = path.stat()

    async def watch(self) -> None:
        while True:
            await asyncio.sleep(POLL_INTERVAL_S)
            self.require()

    def require(self) -> None:
        """Block the node's loop while the folder is gone, and end the process if that lasts for `GONE_S`."""
        if not self._is_gone():
            return
        logger().error("folder gone: node ends unless it returns", path=str(self._path), within_s=GONE_S)
        deadline_s = time.monotonic() + GONE_S
        while self._is_gone():
            if time.monotonic() >= deadline_s:
                os._exit(EXIT_GONE)
            time.sleep(POLL_INTERVAL_S)
        logger().warning("folder is back", path=str(self._path))

    def _is_gone(self) -> bool:
        try:
            return not os.path.samestat(self._path.stat(), self._status)
        except OSError as error:
            # Any other error, such as EIO or ESTALE, says nothing about the folder.
            return isinstance(error, FileNotFoundError | NotADirectoryError)
