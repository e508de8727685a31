"""The files `schedules/NUMBER-RANDOM`, in which a cluster's own store has the pending schedules (metadata version 8).

Each file has the schedules of one stretch of a coordinator's log. Checkpoints share a file for as long as its schedules
do not change. NUMBER is the checkpoint for which the file was written.
"""

import re
from collections.abc import Mapping
from typing import Annotated, Final
from uuid import UUID

from msgspec import Meta, Raw, Struct, msgpack

from archive.checkpoints import SCHEDULE_FILES, SCHEDULES, Checkpoint, schedule_pages_of
from archive.schedule_pages import decode_export
from archive.schedules import SchedulePage
from archive.store import Store

SCHEDULES_PREFIX: Final = "schedules/"
_KEY: Final = rf"{SCHEDULES_PREFIX}([0-9]{{10,19}})-[0-9a-f]{{32}}"


class ScheduleFile(Struct, frozen=True, array_like=True):
    """A checkpoint's entry for a file of schedules."""

    key: Annotated[str, Meta(pattern=rf"^{_KEY}\Z")]
    size_bytes: int
    counts: Mapping[UUID, int]
    """The number of schedules by topic id."""
    version: str
    """Names the state of the coordinator from which the file was made, or is "" if no later checkpoint may share it."""


def schedule_file_key(number: int, random_id: UUID) -> str:
    return f"{SCHEDULES_PREFIX}{number:010}-{random_id.hex}"


def checkpoint_number_in(key: str) -> int | None:
    """Return the checkpoint for which a file of schedules or its temporary file was written, or None for other keys."""
    found = re.fullmatch(rf"{_KEY}(?:\.[0-9a-f]+\.tmp)?", key)
    return None if found is None else int(found[1])


def schedule_files_of(checkpoint: Checkpoint) -> list[ScheduleFile]:
    section = checkpoint.sections.get(SCHEDULE_FILES)
    return [] if section is None else msgpack.decode(section, type=list[ScheduleFile])


def schedule_sections(pages: list[SchedulePage], files: list[ScheduleFile]) -> dict[str, Raw]:
    """Return the sections of a checkpoint that has these pages and names these files."""
    return {name: Raw(msgpack.encode(part)) for name, part in ((SCHEDULES, pages), (SCHEDULE_FILES, files)) if part}


def schedules_count_of(checkpoint: Checkpoint) -> int:
    """Return the number of pending schedules of the checkpoint's topics, without reading a file."""
    topic_ids = {topic.topic_id for topic in checkpoint.topics}
    counts = (
        count
        for file in schedule_files_of(checkpoint)
        for topic_id, count in file.counts.items()
        if topic_id in topic_ids
    )
    return sum(counts) + sum(page.count for page in schedule_pages_of(checkpoint))


async def read_schedules(store: Store, checkpoint: Checkpoint) -> list[SchedulePage]:
    """Return the pending schedules of the checkpoint's topics, also those in files. Raises StoreError."""
    pages = schedule_pages_of(checkpoint)
    topic_ids = {topic.topic_id for topic in checkpoint.topics}
    for file in schedule_files_of(checkpoint):
        if not topic_ids.isdisjoint(file.counts):
            pages += decode_export(await store.read(file.key), label=f"{file.key} in {store.url}").pages
    return [page for page in pages if page.topic_id in topic_ids]
