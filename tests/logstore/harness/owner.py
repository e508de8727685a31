"""The owner of a log directory in tests: syncs and background tasks run when the test says so."""

from collections import deque
from collections.abc import Callable
from uuid import UUID

from logstore.flusher import Flusher, SyncQueue
from logstore.log.retention import expire_segments
from logstore.log_config import LogConfig
from logstore.log_directory import LogDirectory
from logstore.partition_log import PartitionLog
from logstore.storage import Storage
from wire.record_batch import build_batch, check_batches, iterate_batches, stamp

TOPIC_ID = UUID("01234567-89ab-cdef-0123-456789abcdef")


class ManualJob:
    def __init__(self, task: Callable[[], None]) -> None:
        self._task: Callable[[], None] | None = task

    def result(self) -> None:
        task, self._task = self._task, None
        if task is not None:
            task()


class Owner:
    """A log directory with its thread pool and loop, both run by the test."""

    def __init__(self, storage: Storage, path: str = "data", *, queue: SyncQueue | None = None, **options) -> None:
        self.jobs: deque[ManualJob] = deque()
        self.posted: deque[Callable[[], object]] = deque()
        self.failures: list[OSError] = []
        self.deferred: deque[Callable[[], None]] = deque()
        self.flusher = Flusher(
            submit=self._submit,
            post=self.posted.append,
            defer=self._defer,
            on_failure=self.failures.append,
            queue=queue,
        )
        self.directory = LogDirectory(path, storage=storage, flusher=self.flusher, **options)

    def _submit(self, task: Callable[[], None]) -> ManualJob:
        job = ManualJob(task)
        self.jobs.append(job)
        return job

    def _defer(self, start: Callable[[], None]) -> None:
        """Run with what is posted, or by `end_iteration`."""
        self.deferred.append(start)
        self.posted.append(self.end_iteration)

    def end_iteration(self) -> None:
        """The owner's thread has done what it was at."""
        while self.deferred:
            self.deferred.popleft()()

    def settle(self) -> None:
        """Run everything that was submitted or posted, until nothing is left."""
        while self.jobs or self.posted:
            while self.jobs:
                self.jobs.popleft().result()
            while self.posted:
                self.posted.popleft()()

    def open(self, config: LogConfig | None = None) -> "Owner":
        self.directory.open((lambda topic_id, name: config) if config else None)
        self.truncate_torn_logs()
        self.settle()
        return self

    def truncate_torn_logs(self) -> None:
        """Truncate the logs at their holes, as the broker of a sole replica does."""
        for key, offset in self.directory.torn_logs.items():
            self.directory.logs[key].truncate_to(offset)
            self.directory.logs[key].sync_again()

    def expire(self, now_ms: int) -> int:
        """Run retention until the starts have moved, and return the bytes freed."""
        freed_bytes = self.directory.run_retention(now_ms)
        self.store_starts()
        return freed_bytes

    def store_starts(self) -> None:
        """Run the loop and the threads only until no log's start waits for a checkpoint."""
        while any(log.waiting_starts for log in self.directory.logs.values()):
            self.posted.popleft()() if self.posted else self.jobs.popleft().result()

    def close(self) -> None:
        self.directory.close()
        self.settle()

    def log(self, partition: int = 0, config: LogConfig | None = None) -> PartitionLog:
        return self.directory.create_log(TOPIC_ID, "access", partition, config)


def batch(values: list[bytes], *, timestamp_ms: int = 1000, step_ms: int = 1) -> bytearray:
    return build_batch([(None, value, (), timestamp_ms + index * step_ms) for index, value in enumerate(values)])


def append(log: PartitionLog, values: list[bytes], *, timestamp_ms: int = 1000, epoch: int = 1, now_ms: int = 0):
    buffer = batch(values, timestamp_ms=timestamp_ms)
    return log.append(buffer, check_batches(buffer, max_batch_bytes=1 << 20), leader_epoch=epoch, now_ms=now_ms)


def expire(log: PartitionLog, now_ms: int) -> int:
    """Apply retention to the log, wait until its start has moved, and return the bytes freed."""
    freed_bytes = expire_segments([log], now_ms)
    log.finish_trims()
    return freed_bytes


def copied(numbers: range, *, epoch: int = 1) -> bytearray:
    """What a leader sends: one batch per offset, each with the record `record-NN`."""
    sent = bytearray()
    for number in numbers:
        one = batch([b"record-%02d" % number])
        stamp(one, 0, base_offset=number, leader_epoch=epoch)
        sent += one
    return sent


def read_all(log: PartitionLog, start: int | None = None, *, max_bytes: int = 1 << 20) -> list[tuple[int, bytes]]:
    """(offset, value) of every record from `start` on, read as a consumer does."""
    offset = log.log_start_offset if start is None else start
    first = offset
    found: list[tuple[int, bytes]] = []
    while offset < log.log_end_offset:
        got = log.read(offset, max_bytes=max_bytes, upper_offset=log.log_end_offset)
        assert got.next_offset > offset
        for one in iterate_batches(got.data):
            assert one.crc_is_valid()
            found += [(record.offset, record.value or b"") for record in one.records() if record.offset >= first]
        offset = got.next_offset
    return found
