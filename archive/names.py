"""The keys of a partition's files: `topics/TOPIC_ID/PARTITION/NUMBER-WRITER-RANDOM.KIND`.

NUMBER is that of the manifest which the file was written for. WRITER is the id of the quorum whose node wrote it, or
zeros for `kraft backup`. RANDOM keeps two attempts apart, so no file is ever overwritten. Ids are in hexadecimal,
since some file systems ignore case.
"""

import re
from collections.abc import Callable
from enum import StrEnum
from typing import Annotated, Final, NamedTuple
from uuid import UUID

from msgspec import Meta

TOPICS_PREFIX: Final = "topics/"

_NAME: Final = r"([0-9]{10,19})-([0-9a-f]{32})-[0-9a-f]{16}\.(batches|manifest|page)"
_KEY: Final = re.compile(rf"{TOPICS_PREFIX}([0-9a-f]{{32}})/([0-9]{{1,9}})/({_NAME}(?:\.[0-9a-f]+\.tmp)?)")
FileName = Annotated[str, Meta(pattern=rf"^{_NAME}\Z")]
"""The last part of a key. A name that is read from a store can't lead out of its partition's folder."""


class FileKind(StrEnum):
    OBJECT = "batches"
    MANIFEST = "manifest"
    PAGE = "page"


class Writer(NamedTuple):
    """Who names new files. `random_bits` is like `secrets.randbits`."""

    writer_id: UUID
    random_bits: Callable[[int], int]

    def new_name(self, number: int, kind: FileKind) -> str:
        return f"{number:010}-{self.writer_id.hex}-{self.random_bits(64):016x}.{kind}"


class PartitionKey(NamedTuple):
    topic_id: UUID
    partition: int
    name: str
    """No manifest has the name of a temporary file, which an interrupted write has left in a folder."""
    number: int
    writer_id: UUID
    kind: FileKind


def partition_prefix(topic_id: UUID, partition: int) -> str:
    return f"{TOPICS_PREFIX}{topic_id.hex}/{partition}/"


def parse_key(key: str) -> PartitionKey | None:
    """None for a file that Kraft did not write for a partition."""
    found = _KEY.fullmatch(key)
    if found is None:
        return None
    topic_id, partition, name, number, writer_id, kind = found.groups()
    return PartitionKey(UUID(topic_id), int(partition), name, int(number), UUID(writer_id), FileKind(kind))
