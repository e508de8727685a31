"""The names of partition folders, and the file `partition.metadata` with the topic name, topic id and partition.

A folder is named `{topic_name}-{partition}.{topic id}`. If that is too long for a file name, the topic name is
shortened and ends with `~`, which no topic name can contain. The package `metadata` validates topic names, so
`folder_name` only asserts that a name has no slash.
"""

from typing import Final, NamedTuple
from uuid import UUID

from logstore.storage import Storage, read_whole_file, write_fully
from wire.identifiers import uuid_from_text, uuid_to_text

METADATA_FILE: Final = "partition.metadata"
TIME_STRETCHES_FILE: Final = "time-stretches"
NAME_BYTES_MAX: Final = 255
SHORTENED_MARK: Final = "~"


class PartitionName(NamedTuple):
    topic_id: UUID
    topic_name: str
    partition: int


def folder_name(topic_id: UUID, topic_name: str, partition: int) -> str:
    assert "/" not in topic_name
    assert partition >= 0
    suffix = f"-{partition}.{uuid_to_text(topic_id)}"
    if len(topic_name.encode()) + len(suffix) > NAME_BYTES_MAX:
        topic_name = topic_name[: NAME_BYTES_MAX - len(suffix) - len(SHORTENED_MARK)] + SHORTENED_MARK
    return topic_name + suffix


def parse_folder_name(name: str) -> PartitionName | None:
    """Parse the name of a partition folder, or return None for any other name. The topic name may be shortened."""
    stem, _, topic_id = name.rpartition(".")
    topic_name, _, partition = stem.rpartition("-")
    if not topic_name or not (partition.isascii() and partition.isdigit()):
        return None
    try:
        return PartitionName(uuid_from_text(topic_id), topic_name, int(partition))
    except ValueError:
        return None


def read_partition_name(storage: Storage, directory: str, folder: str) -> PartitionName | None:
    """Return the topic and partition of a folder, or None if it is not a partition folder.

    If the folder's name has a shortened topic name, the full name is read from `partition.metadata`. The shortened name
    is returned if that file can't be read.
    """
    name = parse_folder_name(folder)
    if name is None or not name.topic_name.endswith(SHORTENED_MARK):
        return name
    try:
        text = read_whole_file(storage, f"{directory}/{folder}/{METADATA_FILE}").decode()
    except (OSError, UnicodeDecodeError):
        return name
    fields = dict(line.split(": ", 1) for line in text.splitlines() if ": " in line)
    full = fields.get("topic_name", "")
    return name._replace(topic_name=full) if full.startswith(name.topic_name[:-1]) else name


def write_metadata(storage: Storage, folder: str, name: PartitionName) -> str:
    """Write the metadata file without syncing it; returns its path."""
    path = f"{folder}/{METADATA_FILE}"
    text = (
        f"version: 0\ntopic_id: {uuid_to_text(name.topic_id)}\ntopic_name: {name.topic_name}\n"
        f"partition: {name.partition}\n"
    )
    handle = storage.open(path, create=True)
    try:
        write_fully(storage, handle, text.encode(), 0)
    finally:
        storage.close(handle)
    return path
