"""Runs an export: decides where each partition continues, cuts its records into files, and commits behind the folder.

The group decides only where a new folder begins. From then on it follows the folder, so that its lag shows what is not
exported. Invariant (X1): the group commits a position only after the folder has it.
"""

import os
import time
from collections.abc import Mapping
from contextlib import ExitStack, redirect_stdout
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

import click
from msgspec import structs

from archive.store import Store, StoreError
from cli.backups.arguments import open_store, store_url
from cli.records.consuming.drained_group import DrainedGroup
from cli.records.consuming.reading import Reading
from cli.records.consuming.topic_drain import Position, TopicDrain, first_added_after, report_lacks
from cli.records.exporting.export_files import FileFormat, FormattedStretch, size_of
from cli.records.exporting.export_folder import ExportFolder, ExportState, file_name
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.rendering import count

if TYPE_CHECKING:
    from kraft_log.api_types import TopicData

FILE_BYTES: Final = 32 << 20
"""A file ends when its records have this size. The command holds one file in memory."""
STEP_S: Final = 10.0
"""Small files share one step of the folder, until they have taken this long."""
REUSED_OFFSETS: Final = (
    "new records get the offsets of lost ones, so continue in another folder, with a group that is not beyond the loss"
)


class Destination(NamedTuple):
    """Where an export writes, and what."""

    url_text: str
    file_format: FileFormat
    settings: Mapping[str, str]
    """The value of each option that decides which records the files have, and in which form. A flag's is empty."""


def export_topics(reading: Reading, group_id: str | None, destination: Destination) -> None:
    """Export the records that the destination lacks, up to the present ends. Raises Failure."""
    try:
        store = open_store(store_url(destination.url_text), is_private=False)
    except StoreError as error:
        raise Failure(str(error)) from None
    # A command ends with 0 when the reader of its stdout leaves, but an export prints nothing there, and must go on.
    with Path(os.devnull).open("w") as nowhere, redirect_stdout(nowhere), ExitStack() as locks:
        described = [reading.client.api.get_topic(topic) for topic in reading.topics]
        exports = [_TopicExport(reading, topic, group_id, store, destination, locks=locks) for topic in described]
        for export in exports:
            export.run()
        try:
            report_lacks([export.drain for export in exports], reading.notice, rest="exported")
        except Failure as failure:
            click.echo(f"kraft: {failure.message}", err=True)
            for export in exports:
                export.forget_losses()
            raise Failure("", failure.exit_code) from None


class _TopicExport:
    def __init__(
        self,
        reading: Reading,
        topic: "TopicData",
        group_id: str | None,
        store: Store,
        destination: Destination,
        *,
        locks: ExitStack,
    ) -> None:
        """Take the locks, and look up where each partition starts and ends."""
        self._topic = name = topic["topic_name"]
        topic_id = topic["topic_id"]
        self._notice = reading.notice
        self._extension = destination.file_format.extension
        self._folder = ExportFolder(store, name)
        locks.enter_context(self._folder.locked())
        self._group: DrainedGroup | None = None
        if group_id is not None:
            self._group = locks.enter_context(DrainedGroup(reading.client, group_id, name, topic_id))
        self._folder.load()
        # Some file systems have one folder for names that differ only in their case.
        settings = {"the topic": name, **destination.settings}
        self._state = ExportState(topic["cluster_id"], str(topic_id), settings, positions={})
        stored = self._folder.state
        positions = self._stored_positions()
        first_added = self._first_added(positions)
        self.drain = TopicDrain(reading, topic, positions, first_added=first_added, advice=REUSED_OFFSETS)
        self._state = structs.replace(
            self._state, first_added=topic["partitions_count"] if first_added is None else first_added
        )
        if stored is not None:
            self.drain.earlier_losses = stored.losses
        elif beyond := self.drain.partitions_beyond_end():  # the folder would keep that position
            raise Failure(
                f"the group is beyond the end of {name} partition {beyond[0]}: move it with kraft group seek",
                ExitCode.CONFLICT,
            )
        self._files = destination.file_format.open(self._folder)
        self._files_count = 0
        self._step_bytes = 0
        self._step_began_s = time.monotonic()

    def _stored_positions(self) -> dict[int, Position]:
        stored = self._folder.state
        if stored is None:
            committed = {} if self._group is None else self._group.offsets
            if self._group is not None and any(committed.values()):
                self._notice(f"kraft: {self._folder.url} is new, and begins at the offsets of group {self._group.name}")
            return {partition: Position(offset) for partition, offset in committed.items()}
        self._check_same_export(stored)
        if stored.topic_id != self._state.topic_id:
            self._notice(f"kraft: topic {self._topic} was deleted and recreated; exporting it from its start")
            return {}
        if self._group is not None:
            self._check_group(self._group, stored.positions)
        return stored.positions

    def _first_added(self, positions: Mapping[int, Position]) -> int | None:
        """Return the first partition that is newer than the export, or None if this is its first run."""
        stored = self._folder.state
        if stored is None:
            return first_added_after(positions)
        if stored.topic_id != self._state.topic_id:
            return 0
        if stored.first_added is None:
            return first_added_after(positions) or 0
        return stored.first_added

    def _check_same_export(self, stored: ExportState) -> None:
        url = self._folder.url
        if stored.cluster_id != self._state.cluster_id:
            raise Failure(
                f"{url} has an export of cluster {stored.cluster_id}, and this is cluster {self._state.cluster_id}: "
                "check the address, or export to another folder",
                ExitCode.CONFLICT,
            )
        for option in sorted(stored.settings.keys() | self._state.settings.keys()):
            if (value := stored.settings.get(option)) != self._state.settings.get(option):
                used = f"without {option}" if value is None else f"with {option} {value}".rstrip()
                raise Failure(f"{url} was exported {used}: do the same, or export to another folder", ExitCode.CONFLICT)

    def _check_group(self, group: DrainedGroup, positions: Mapping[int, Position]) -> None:
        """Refuse a group that is ahead of the folder. Either the folder would get a gap, or a seek would be undone."""
        known = {partition: offset for partition, offset in group.offsets.items() if partition in positions}
        for partition, offset in known.items():
            if offset > positions[partition].offset:
                raise Failure(
                    f"group {group.name} is at offset {offset} of {self._topic} partition {partition}, but "
                    f"{self._folder.url} ends at {positions[partition].offset}, so something else has moved the group. "
                    f"To export the records in between, run: kraft group seek {group.name} --to start "
                    f"-t {self._topic}. To skip them, export to another folder",
                    ExitCode.CONFLICT,
                )
        if any(offset < positions[partition].offset for partition, offset in known.items()):
            self._notice(
                f"kraft: group {group.name} is behind {self._folder.url}, so the export continues where the folder ends"
            )

    def run(self) -> None:
        if self._group is not None:
            self._group.begin(self.drain.positions)
        with self._folder.staging():
            records_count = sum(map(self._export_partition, self.drain.partitions))
            self._save()
        files = f" in {count(self._files_count, 'file')}" if records_count else ""
        self._notice(f"Exported {count(records_count, 'record')}{files} to {self._folder.url}")

    def forget_losses(self) -> None:
        """Note in the folder that the losses were reported, so that the next run does not report them again."""
        assert self._folder.state is not None, "the run has saved one"
        self._folder.save(structs.replace(self._folder.state, losses=()))

    def _export_partition(self, partition: int) -> int:
        """Stage or save all records of a partition, and return their number."""
        stretch: FormattedStretch | None = None
        stretch_bytes = records_count = 0
        for records in self.drain.read(partition):
            stretch = stretch or self._files.new_stretch()
            stretch.add(records)
            stretch_bytes += size_of(records)
            records_count += len(records)
            if stretch_bytes >= FILE_BYTES:
                self._stage(partition, stretch)
                self._save()
                stretch = None
                stretch_bytes = 0
        if stretch is not None:
            self._stage(partition, stretch)
            self._step_bytes += stretch_bytes
        if self._step_bytes >= FILE_BYTES or time.monotonic() - self._step_began_s >= STEP_S:
            self._save()
        return records_count

    def _stage(self, partition: int, stretch: FormattedStretch) -> None:
        for file in stretch.finish():
            name = file_name(self._state.topic_id, partition, file.first_offset, self._extension)
            self._folder.stage(name, file.content)
            self._files_count += 1

    def _save(self) -> None:
        """Save a step of the folder, and then commit it. All records that the drain has yielded must be staged."""
        positions = dict(self.drain.positions)
        losses = tuple(self.drain.losses())
        columns = self._files.end_step()
        self._folder.save(structs.replace(self._state, positions=positions, losses=losses, columns=columns))
        if self._group is not None:
            self._group.commit(self.drain.reached)
        self._step_bytes = 0
        self._step_began_s = time.monotonic()
