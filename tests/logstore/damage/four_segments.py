"""A log of four segments, and ways to lose its files."""

from dataclasses import replace

import pytest

from logstore.files.checkpoints import RECOVERY_POINT_FILE
from logstore.log_config import LogConfig
from tests.logstore.harness.cleaning_harness import append_keyed, commit
from tests.logstore.harness.damaged_logs import reopen, truncate_file
from tests.logstore.harness.owner import Owner
from tests.logstore.harness.simulated_storage import SimulatedStorage

RETENTION_MS = 100_000
PLAIN = LogConfig(index_interval_bytes=100, retention_ms=RETENTION_MS)
CONFIGS = {"plain": PLAIN, "compacted": replace(PLAIN, cleanup_policy="compact,delete")}
each_config = pytest.mark.parametrize("config", CONFIGS.values(), ids=CONFIGS)


class Four:
    """A log with four segments of five batches. The record at offset N was written at N seconds."""

    def __init__(self, config: LogConfig = PLAIN, epoch_batches: int = 1000) -> None:
        """A new leader epoch begins after every `epoch_batches` batches."""
        self.storage, self.config, self.epoch_batches = SimulatedStorage(), config, epoch_batches
        self.owner = Owner(self.storage).open(config)
        self.log = self.owner.log(config=config)
        for offset in range(20):
            if offset % 5 == 0:
                self.log.roll()
            self.storage.now_ms = 1000 * offset
            self.append(offset)
        commit(self.owner, self.log)
        self.paths = [segment.file.path for segment in self.log.segments]
        self.batch_bytes = self.log.segments[0].size_bytes // 5
        self.storage.now_ms = 90_000

    def append(self, number: int) -> None:
        records, epoch = [(b"key-%02d" % number, b"value")], number // self.epoch_batches
        append_keyed(self.log, records, timestamp_ms=1000 * number, epoch=epoch)

    def stop(self, how: str) -> None:
        self.owner.close() if how == "clean stop" else self.owner.settle()
        self.storage.kill()

    def start(self) -> None:
        self.owner, self.log = reopen(self.storage, self.config)

    def damage(self, how: str, index: int) -> range:
        """Damage a closed segment, and return the offsets that are gone."""
        path = self.paths[index]
        if how.startswith("removed"):
            stem = path.removesuffix(".log") if how == "removed with its indexes" else path
            for one in filter(lambda one: one.startswith(stem), self.storage.paths("")):
                self.storage.unlink(one)
            return range(5 * index, 5 * index + 5)
        size_bytes = {"emptied": 0, "shortened": 3 * self.batch_bytes, "torn": 3 * self.batch_bytes + 9}[how]
        truncate_file(self.storage, path, size_bytes)
        return range(5 * index + size_bytes // self.batch_bytes, 5 * index + 5)

    def force_scan(self, reason: str) -> None:
        """Make the next start scan the whole log."""
        if reason == "no recovery points":
            self.storage.unlink(*self.storage.paths(RECOVERY_POINT_FILE))
        else:
            truncate_file(self.storage, self.paths[-1], 0)

    def put_back(self, path: str, content: bytes) -> None:
        self.storage.file(path).live[:] = content
        self.storage.file(path).sync()

    def lost_offsets(self) -> list[int]:
        return [offset for gap in self.log.retained_gaps for offset in range(gap.offset, gap.next_offset)]
