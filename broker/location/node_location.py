"""Notices that a node's directory is a copy, by comparing its *location* with the file `place.properties` (R6).

A copy has all ids and tokens of its original, so only the file system can show the difference. The location consists of
the real paths of the node's directory and its metadata directory, and of the inode of `meta.properties`, a file that is
never replaced. Host names and device numbers are left out, because they change when a container or a machine restarts.

A copy of a whole disk that is mounted at the same path has the same location, and passes for the original.
"""

import contextlib
import fcntl
import os
from enum import IntEnum
from hashlib import sha256
from pathlib import Path
from typing import Final, Protocol

from broker.configuration.config_values import ConfigError
from broker.configuration.meta_properties import META_PROPERTIES, read_properties, write_properties
from broker.configuration.node_config import NodeConfig

LOCATION_PROPERTIES: Final = "place.properties"
_FS_IOC_GETVERSION: Final = 0x80087601
_ELSEWHERE: Final = "elsewhere"
"""The recorded location of a node that has joined a copy. No directory has this location."""


class Placement(IntEnum):
    """Whether a node's directory is still where it was when the node used the store. The numbers go to other nodes."""

    NEW = 0
    """The node has never used the store, so its location proves nothing."""
    SAME = 1
    MOVED = 2


class Location(Protocol):
    """Knows whether one node's directory has moved, and records its location.

    If a change can't be written and raises OSError, it still holds until the process ends.
    """

    @property
    def placement(self) -> Placement: ...

    def adopt(self) -> None:
        """Record the present location as the one from which this node uses the store; raises OSError."""

    def join_copy(self) -> None:
        """Record that this new node belongs to a moved cluster, so that it counts as MOVED too; raises OSError."""


class NodeLocation:
    """The `Location` of a real directory. A directory without a record gets one, with its present location."""

    def __init__(self, config: NodeConfig) -> None:
        """Read `place.properties`, and bring it up to date unless the directory looks like a copy.

        Raise ConfigError if the file can't be read.
        """
        self._path = config.node_directory / LOCATION_PROPERTIES
        try:
            self._stored = read_properties(self._path) or {}
        except ConfigError as error:
            raise ConfigError(f"{error}. Delete that file, unless this directory is a copy of another node's") from None
        self._present = {"place": _location_of(config), "address": "{}:{}".format(*config.advertised_peer)}
        self._record = {**self._present, "has.used.store": "false", **self._stored}
        if not self.may_be_drill and self.placement is not Placement.MOVED:
            with contextlib.suppress(OSError):  # a node with a full disk must start, and `adopt` tries again
                self._store(self._present)

    @property
    def placement(self) -> Placement:
        if self._record["has.used.store"] != "true":
            return Placement.NEW
        return Placement.SAME if self._record["place"] == self._present["place"] else Placement.MOVED

    @property
    def may_be_drill(self) -> bool:
        """Whether this node may be a copy for a drill, because both its location and its address have changed.

        Both must change for a copy that runs beside the living original.
        """
        return all(self._record[key] != value for key, value in self._present.items())

    def adopt(self) -> None:
        self._store({**self._present, "has.used.store": "true"})

    def join_copy(self) -> None:
        self._store({"place": _ELSEWHERE, "has.used.store": "true"})

    def _store(self, changes: dict[str, str]) -> None:
        self._record = self._record | changes
        if self._record != self._stored:
            lines = [f"{key}={value}" for key, value in self._record.items()]
            write_properties(self._path, "Where this directory was last used; a copy of it notices that.", lines)
            self._stored = self._record


def _location_of(config: NodeConfig) -> str:
    paths = [os.path.realpath(directory) for directory in (config.node_directory, config.metadata_directory)]
    return sha256(ascii((paths, _inode_of(config.node_directory / META_PROPERTIES))).encode()).hexdigest()[:32]


def _inode_of(path: Path) -> tuple[int, bytes]:
    """Return the number and the generation of a file's inode, with 0 or empty bytes for what is not known.

    Two new disks give their first files the same inode numbers, but ext4, XFS and others give them different
    generations.
    """
    number = 0
    generation = b""
    with contextlib.suppress(OSError), path.open("rb") as file:
        number = os.fstat(file.fileno()).st_ino
        generation = fcntl.ioctl(file, _FS_IOC_GETVERSION, bytes(8))
    return number, generation
