"""Judges the records of the redo logs that a replay could not put into their logs (S27, `logstore/unplaced.py`).

When all directories are open, a replica that lacks such records becomes damaged, or missing if it has no folder. When
the broker has reported that and its metadata is current, the records are set aside. Only those of a topic or a replica
that the cluster has deleted go away, because any crash soon after a deletion leaves them.
"""

from collections.abc import Callable, Collection, Mapping
from typing import NamedTuple
from uuid import UUID

from broker.clock import Clock
from broker.event_log import logger
from logstore.log_directory import LogDirectory
from logstore.set_aside import permanent_folder
from logstore.unplaced import UnplacedRun, delete_run, is_in_log, list_runs, set_run_aside
from metadata.image import Image, Partition

Key = tuple[UUID, int]


class _Verdict(NamedTuple):
    """What is to become of a run."""

    directory: LogDirectory
    topic_name: str
    is_kept: bool
    """Whether the run is to be set aside. Otherwise it is to be deleted."""


class UnplacedRecords:
    """The unplaced records of all log directories of this broker. Use it on the node's loop."""

    def __init__(self, broker_id: int, clock: Clock, *, on_set_aside: Callable[[], None]) -> None:
        self._broker_id = broker_id
        self._clock = clock
        self._on_set_aside = on_set_aside
        self._unjudged: dict[UnplacedRun, LogDirectory] = {}
        self._due: dict[UnplacedRun, _Verdict] = {}
        """The judged runs that are not set aside or deleted yet."""

    def partitions(self) -> list[Key]:
        """Return the partitions that have records which are not judged yet."""
        return [run.key for run in self._unjudged]

    def on_opened(self, directories: Collection[LogDirectory], homes: Mapping[Key, LogDirectory]) -> None:
        """Mark the logs that lack records of any directory's redo log, as a folder that was moved after a crash does.

        `homes` has the directory in which each partition lies. Raises OSError or RefusedError.
        """
        lacking = {key for directory in directories if directory.redo.replayed.damage for key in directory.missing_logs}
        for directory in directories:
            for run in list_runs(directory.storage, directory.path):
                log = homes[run.key].logs[run.key] if run.key in homes else None
                if log is not None and is_in_log(directory.storage, run, log):
                    log.sync_redone()  # after a kill, the log may have the records only in the page cache
                    delete_run(directory.storage, run)
                else:
                    self._unjudged[run] = directory
                    lacking.add(run.key)
        for directory in directories:
            directory.mark_ends_missing(lacking)

    def set_all_aside(self, directory: LogDirectory) -> None:
        """Set a directory's runs aside at once, because no metadata will ever explain them. Raises OSError."""
        for run in list_runs(directory.storage, directory.path):
            self._set_aside(directory, run, run.name.topic_name)

    def judge(self, image: Image, *, doubted: Collection[LogDirectory]) -> None:
        """Set the runs aside or delete them, by an image that has this process's registration.

        The `doubted` directories may be newer than the metadata, so nothing of them counts as deleted (S21).
        """
        for run, directory in self._unjudged.items():
            topic = image.topics.get(run.name.topic_id)
            is_kept = directory in doubted or not self._was_removed(image.partition(*run.key))
            topic_name = run.name.topic_name if topic is None else topic.name
            self._due[run] = _Verdict(directory, topic_name, is_kept=is_kept)
        self._unjudged = {}
        self.finish()

    def _was_removed(self, state: Partition | None) -> bool:
        """Whether the replica that this broker had is deleted. A move may be giving the broker a new one by now."""
        if state is None or self._broker_id not in state.replicas:
            return True
        has_complete_replica = bool(state.in_sync_replicas or state.eligible_leader_replicas)
        return self._broker_id in state.adding_replicas and has_complete_replica

    def finish(self) -> None:
        """Move or delete the judged runs. Call it now and then, because a full disk may refuse that at first."""
        for run, verdict in list(self._due.items()):
            directory = verdict.directory
            if directory.is_offline:
                continue
            try:
                if verdict.is_kept:
                    self._set_aside(directory, run, verdict.topic_name)
                else:
                    delete_run(directory.storage, run)
            except OSError as error:
                if directory.may_retry_after(error):
                    continue
            del self._due[run]

    def _set_aside(self, directory: LogDirectory, run: UnplacedRun, topic_name: str) -> None:
        target = permanent_folder("redo", self._clock.wall_ms())
        self._on_set_aside()
        folder = set_run_aside(directory.storage, directory.path, run, destination=target, topic_name=topic_name)
        logger().error("records of the redo log set aside", log=f"{topic_name}-{run.name.partition}", place=folder)
