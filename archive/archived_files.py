"""Finds out whether a bucket has moved files of a backup to an archive class, in which they can't be read.

Only a read shows that, and reading every file would cost too many requests. But a lifecycle rule chooses files by their
age and by a least size. So if a file can be read, all files that are younger and no larger can be read too, and a few
reads of one byte settle the question. A random sample covers rules that choose in another way, such as by last access.
"""

import random
from collections.abc import Iterable
from typing import Final

from archive.checkpoints import PartitionCopy, TopicCopy
from archive.manifests import entries_from
from archive.names import TOPICS_PREFIX, partition_prefix
from archive.partition_files import PartitionFiles
from archive.store import ArchivedFileError, DamagedFileError, MissingFileError, Store

SMALL_BYTES: Final = 128 * 1024
"""By default, Amazon archives no file that is smaller than this."""
SAMPLED_COUNT: Final = 8


async def find_archived_file(store: Store, topics: Iterable[TopicCopy]) -> ArchivedFileError | None:
    """Return the error of an archived file that the copies of these topics need, or None. Raises StoreError."""
    needed = _NeededFiles(store, topics)
    if not needed.copies:
        return None
    files = [file for file in await store.archivable_files(TOPICS_PREFIX) if _folder_of(file.key) in needed.copies]
    large_keys = [file.key for file in files if file.size_bytes >= SMALL_BYTES]
    sample = set(random.sample(large_keys, min(len(large_keys), SAMPLED_COUNT)))
    readable_rank = -1
    for key, size_bytes in files:
        rank = (size_bytes // SMALL_BYTES).bit_length()  # it rises by one whenever the size doubles
        if (rank <= readable_rank and key not in sample) or needed.is_known_as_unneeded(key):
            continue
        try:
            await store.read(key, 0, 1)
        except ArchivedFileError as error:
            if await needed.includes(key):
                return error
        except (DamagedFileError, MissingFileError):
            pass  # `--keep` may just have deleted it, so it says nothing about younger files
        else:
            readable_rank = max(rank, readable_rank)
    return None


def _folder_of(key: str) -> str:
    return key[: key.rfind("/") + 1]


class _NeededFiles:
    """The files that some copies need. A partition's manifest is read only when one of its files is in question."""

    def __init__(self, store: Store, topics: Iterable[TopicCopy]) -> None:
        self.copies: dict[str, tuple[PartitionFiles, PartitionCopy]] = {
            partition_prefix(topic.topic_id, index): (PartitionFiles(store, topic.topic_id, index), copy)
            for topic in topics
            for index, copy in enumerate(topic.partitions)
            if copy.manifest is not None
        }
        """The copies that have records, by their folder."""
        self._keys: dict[str, set[str]] = {}

    def is_known_as_unneeded(self, key: str) -> bool:
        return key not in self._keys.get(_folder_of(key), (key,))

    async def includes(self, key: str) -> bool:
        """Whether a copy needs this file. The answer is yes if the copy's list of files can't be read."""
        folder = _folder_of(key)
        files, copy = self.copies[folder]
        assert copy.manifest is not None
        try:
            manifest = await files.read_manifest(copy.manifest)
            entries = [entry async for entry in files.objects_from(manifest, copy.start_offset)]
        except (ArchivedFileError, DamagedFileError, MissingFileError):
            return True
        entries += entries_from(manifest.pages, copy.start_offset)
        self._keys[folder] = {folder + copy.manifest, *(folder + entry.name for entry in entries)}
        return key in self._keys[folder]
