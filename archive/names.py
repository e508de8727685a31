"""The keys of a partition's files: `topics/TOPIC_ID/PARTITION/NUMBER-WRITER-RANDOM.KIND`.

NUMBER is the number of the manifest for which the file was written. WRITER is the id of the quorum whose node wrote the
file, or zeros for `kraft backup`. RANDOM keeps two attempts apart, so that an attempt never overwrites the file of
another attempt. Ids are in hexadecimal, because some file systems ignore case.
"""

import re
from collections.abc import Callable
from enum import StrEnum
from functools import lru_cache
from typing import Annotated, Final, NamedTuple
from uuid import UUID

from msgspec import Meta

TOPICS_PREFIX: Final = "topics/"

_NAME: Final = r"([0-9]{10,19})-([0-9a-f]{32})-[0-9a-f]{16}\.(batches|manifest|page)"
_KEY: Final = re.compile(rf"{TOPICS_PREFIX}([0-9a-f]{{32}})/([0-9]{{1,9}})/({_NAME}(?:\.[0-9a-f]+\.tmp)?)")
FileName = Annotated[str, Meta(pattern=rf"^{_NAME}\Z")]
"""The last part of a key. The pattern keeps a name that is read from a store from leading out of its folder."""


class FileKind(StrEnum):
    OBJECT = "batches"
    MANIFEST = "manifest"
    PAGE = "page"


class Writer(NamedTuple):
    """Makes the names of the new files of one quorum or backup. `random_bits` works like `secrets.randbits`."""

    writer_id: UUID
    random_bits: Callable[[int], int]

    def new_name(self, number: int, kind: FileKind) -> str:
        return f"{number:010}-{self.writer_id.hex}-{self.random_bits(64):016x}.{kind}"


class PartitionKey(NamedTuple):
    topic_id: UUID
    partition: int
    name: str
    """The file's name in its partition's folder.

    For a temporary file that an interrupted write has left, the name includes the suffix `.tmp`, so it matches no name
    in a manifest.
    """
    number: int
    writer_id: UUID
    kind: FileKind


def partition_prefix(topic_id: UUID, partition: int) -> str:
    return f"{topic_prefix(topic_id)}{partition}/"


def topic_prefix(topic_id: UUID) -> str:
    return f"{TOPICS_PREFIX}{topic_id.hex}/"


def parse_topic_folder(name: str) -> UUID | None:
    """Return the id of the topic whose folder has this name, or None for any other name."""
    return UUID(name) if re.fullmatch("[0-9a-f]{32}", name) else None


def parse_key(key: str) -> PartitionKey | None:
    """Split the key of a partition's object, manifest or page into its parts. Return None for any other key."""
    found = _KEY.fullmatch(key)
    if found is None:
        return None
    topic_id, partition, name, number, writer_id, kind = found.groups()
    return PartitionKey(_id_of(topic_id), int(partition), name, int(number), _id_of(writer_id), FileKind(kind))


@lru_cache(maxsize=64)
def _id_of(text: str) -> UUID:
    """Parse an id. The many keys of a partition then share one object, which saves time and memory."""
    return UUID(text)
