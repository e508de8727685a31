"""While the files of a deleted topic are slow to remove, writes to other topics still become durable."""

import threading
from queue import SimpleQueue
from uuid import UUID, uuid4

import pytest

from broker.disks.log_directories import THREADS
from broker.disks.removals import Removals
from logstore.flusher import Flusher
from logstore.log_directory import LogDirectory
from logstore.redo_keeper import IDENTITY_FILE, RedoSettings
from logstore.storage import PosixStorage
from runtime.background.job_threads import JobThreads
from tests.logstore.harness.owner import TOPIC_ID, append


class SlowRemovals(PosixStorage):
    def __init__(self):
        super().__init__()
        self.may_remove = threading.Event()

    def unlink(self, path):
        if ".deleted/" in path:
            assert self.may_remove.wait(60)
        super().unlink(path)


@pytest.mark.parametrize("has_redo_log", [False, True])
def test_l1_a_write_does_not_wait_for_the_removal_of_another_topic(tmp_path, has_redo_log):
    posted, threads, storage = SimpleQueue(), JobThreads(THREADS, "sync"), SlowRemovals()
    flusher = Flusher(submit=threads.submit, post=posted.put, on_failure=pytest.fail)
    redo = RedoSettings(1 << 20, lambda: uuid4().bytes, None) if has_redo_log else None
    directory = LogDirectory(
        str(tmp_path),
        storage=storage,
        flusher=flusher,
        redo=redo,
        run_removal=Removals(storage).run,
    )

    def run_until(condition):
        while not condition():
            posted.get(timeout=20)()

    def write(log):
        append(log, [b"record"])
        run_until(lambda: log.durable_end_offset == log.log_end_offset)

    (tmp_path / IDENTITY_FILE).write_text("version=1\n")
    directory.open()
    try:
        kept = directory.create_log(UUID(int=1), "kept", 0)
        deleted = [directory.create_log(TOPIC_ID, "large", partition) for partition in range(THREADS + 1)]
        write(kept)
        directory.tick(0)
        run_until(lambda: has_redo_log == (kept.disk.redo is not None))
        for log in 2 * [kept, *deleted]:  # only a log's second write can use the redo log
            write(log)
        for log in deleted:
            directory.delete_log(*log.key)
        write(kept)
        assert (kept.synced_end_offset < kept.log_end_offset) == has_redo_log
    finally:
        storage.may_remove.set()
        directory.close()
        threads.shutdown()
    assert list(tmp_path.glob("*.deleted")) == []
