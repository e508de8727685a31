"""Random histories of three logs that share a small redo log, with a crash at any call to the disk.

After each crash the directory must have every acknowledged record (S26), and no record that was removed (S27). No log
may be damaged unless the history has harmed the disk, and a log that lacks a record then must be damaged (S18).
"""

import contextlib
import errno
from collections import Counter
from dataclasses import replace
from functools import partial
from random import Random
from unittest.mock import patch

from logstore.compaction.segment_scan import DamagedSegmentError
from logstore.inspection import iterate_folder
from logstore.log_config import LogConfig
from logstore.redo.frames import FRAME_HEAD_BYTES, NO_SALT, decode_entries
from logstore.redo.ring_reader import read_ring
from logstore.set_aside import permanent_folder
from logstore.storage import write_fully
from logstore.unplaced import delete_run, list_runs
from tests.logstore.harness.cleaning_harness import append_keyed, clean
from tests.logstore.harness.fragile_storage import FragileStorage, PowerFailureError
from tests.logstore.harness.owner import TOPIC_ID, Owner
from tests.logstore.redo.rings import RING, flip_bit, needed_frames, owner_with_ring
from wire.errors import RefusedError
from wire.record_batch import iterate_batches

PLAIN = LogConfig(segment_bytes=30_000, index_interval_bytes=500, segment_ms=10**9)
CONFIGS = (PLAIN, replace(PLAIN, segment_bytes=1500), replace(PLAIN, segment_bytes=900, cleanup_policy="compact"))
COMPACTED = 2
STEPS = 250


class LateOwner(Owner):
    """Its syncs cover only what was written before they were submitted."""

    def _submit(self, task):
        storage = self.directory.storage
        moment = storage.moment()

        def run():
            with storage.as_of(moment):
                task()

        return super()._submit(run)


class Kernel:
    """A `SyncQueue` and `WriteQueue` whose operations end when the history says so."""

    def __init__(self, storage):
        self.on_results = lambda: None
        self._storage = storage
        self._running = []
        self._ended = []

    def free_slots(self):
        return 2 - len(self._running) - len(self._ended)

    def begin(self, handles):
        self._running += [(handle, partial(self._sync, handle, self._storage.moment())) for handle in handles]
        return len(handles)

    def _sync(self, handle, moment):
        with self._storage.as_of(moment):
            self._storage.fdatasync(handle)
        return 0

    def begin_write(self, handle, blocks, position):
        self._running.append((handle, lambda: write_fully(self._storage, handle, blocks, position) or -len(blocks)))
        return True

    def end_one(self):
        if self._running:
            handle, run = self._running.pop(0)
            try:
                self._ended.append((handle, run()))
            except OSError as error:
                self._ended.append((handle, error.errno))

    def take_results(self, *, waits):
        if waits and not self._ended:
            self.end_one()
        ended, self._ended = self._ended, []
        return ended


class Expected:
    """What one partition may hold and must hold after a crash."""

    def __init__(self):
        self.allowed = {}
        """The (key, value) at each offset."""
        self.half_removed = {}
        """What a truncation that was killed has removed without a sync. It may return until the log is appended to."""
        self.proofs = {}
        """The directory's proof at the append of each offset."""
        self.start = self.acknowledged = self.committed = 0
        self.deleted_to = 0
        """The offset of the last deletion that has returned. `start` includes a deletion that was interrupted."""
        self.epoch = 1


class History:
    def __init__(self, seed):
        self.seen = Counter()
        self._random = Random(seed)
        self._storage = FragileStorage()
        self._expected = [Expected() for _ in CONFIGS]
        self._set_aside = {}
        self._spared = set()
        """The (partition, offset) of the records in the frames that the last harm has left intact."""
        self._count = self._proof = self._needed_proof = 0
        self._is_ring_harmed = self._has_failed = self._was_full = False
        self._open()

    def _steps(self):
        return {
            self._append: 40, self._progress: 70, self._settle: 12, self._tick: 10, self._truncate: 3, self._compact: 3,
            self._trim: 1, self._delete: 1, self._put_aside: 0.5, self._checkpoint: 1, self._store_proof: 6,
            self._fail: 0.5, self._fill: 1, self._stop: 0.5, self._crash: 1,
        }  # fmt: skip

    @patch("logstore.redo.coverage.REDO_BYTES_MAX", 8000)  # so that the largest appends of a history are too large
    @patch("logstore.redo.redo_log.STEP_BYTES", 12_000)
    @patch("logstore.redo.deferred_syncs.STEP_BYTES", 12_000)
    def run(self):
        steps = self._steps()
        for _ in range(STEPS):
            (step,) = self._random.choices(list(steps), list(steps.values()))
            is_change = step in (self._truncate, self._compact, self._delete, self._put_aside, self._stop)
            if self._random.random() < (0.3 if is_change else 0.01):
                self._storage.changes_left = self._random.randrange(12)
            try:
                step()
            except PowerFailureError:
                self._crash()
            except (OSError, RefusedError):
                assert self._has_failed or self._was_full
                self._crash()
        self._crash()
        return self.seen

    # ---- the steps

    def _pick(self):
        partition = self._random.randrange(len(CONFIGS))
        return self._log(partition), self._expected[partition]

    def _log(self, partition):
        log = self._owner.log(partition, CONFIGS[partition])
        log.on_durable = partial(self._on_durable, log, self._expected[partition])
        return log

    def _on_durable(self, log, expected):
        self.seen["acknowledged from the ring"] += log.durable_end_offset > log.synced_end_offset
        expected.acknowledged = end_offset = self._promised_end_offset(log)
        if expected.half_removed and end_offset > min(expected.half_removed):
            expected.half_removed = {}
        self._needed_proof = max(self._needed_proof, expected.proofs.get(end_offset - 1, 0))

    def _promised_end_offset(self, log):
        return log.durable_end_offset

    def _append(self):
        log, expected = self._pick()
        self._count += 1
        size_bytes = self._random.choice([20, 20, 20, 200, 200, 7000, 9000]) if log.partition == 0 else 60
        record = b"%d" % self._random.randrange(4), (b"%d:" % self._count).ljust(size_bytes, b"x")
        expected.allowed[log.log_end_offset], expected.proofs[log.log_end_offset] = record, self._proof
        append_keyed(log, [record], epoch=expected.epoch)

    def _progress(self):
        owner, choice = self._owner, self._random.randrange(3)
        if choice == 0 and owner.jobs:
            job = self._random.choice(owner.jobs)
            owner.jobs.remove(job)
            job.result()
        elif choice == 1 and owner.posted:
            owner.posted.popleft()()
        elif self._kernels:
            kernel = self._random.choice(self._kernels)
            kernel.end_one()
            owner.posted.append(kernel.on_results)

    def _settle(self):
        """Let all I/O end. Every append must be acknowledged then, unless the disk has failed (L1)."""
        self._end_all_io()
        if not self._owner.directory.is_offline:
            assert all(log.durable_end_offset == log.log_end_offset for log in self._owner.directory.logs.values())

    def _end_all_io(self):
        self._owner.settle()
        while busy := [kernel for kernel in self._kernels if kernel._running or kernel._ended]:
            busy[0].end_one()
            busy[0].on_results()
            self._owner.settle()

    def _tick(self):
        self._owner.directory.tick(0)
        used_bytes, capacity_bytes = self._owner.directory.redo.usage
        self.seen["over half full"] += 2 * used_bytes > capacity_bytes

    def _truncate(self):
        log, expected = self._pick()
        offset = max(expected.committed, log.log_start_offset, log.log_end_offset - self._random.randint(1, 6))
        expected.acknowledged = min(expected.acknowledged, offset)
        if offset < log.log_end_offset:
            log.truncate_to(offset)
            expected.allowed = {at: record for at, record in expected.allowed.items() if at < offset}
            expected.epoch += 1
            self.seen["truncated"] += 1

    def _commit(self, log, expected):
        log.advance_high_watermark(min(log.durable_end_offset, expected.acknowledged))
        expected.committed = max(expected.committed, log.high_watermark)

    def _compact(self):
        log = self._log(COMPACTED)
        self._commit(log, self._expected[COMPACTED])
        log.disk.write_checkpoints(must_succeed=True)
        try:
            self.seen["compacted"] += clean(log) is not None
        except DamagedSegmentError as error:
            raise AssertionError("a closed segment has bytes that don't belong there (S27)") from error

    def _trim(self):
        log, expected = self._pick()
        self._commit(log, expected)
        offset = log.high_watermark - self._count % 2  # a deletion of all records would sync the log
        expected.start = max(expected.start, offset)
        generation = log.generation

        def on_ended(error):
            if error is None and log.generation == generation and not log.is_closed:
                expected.deleted_to = max(expected.deleted_to, offset)

        log.begin_trim(offset, on_ended)

    def _delete(self):
        """Delete a log, whose records may come back until a new log of the partition is created."""
        log, expected = self._pick()
        expected.acknowledged = expected.deleted_to = 0
        self._owner.directory.delete_log(*log.key)
        for _ in range(self._random.choice([0, 0, 10])):
            self._random.choice([self._progress, self._tick])()
        self._create_again(log.partition)

    def _create_again(self, partition):
        self._log(partition)
        self._storage.fsync_directory("data")
        self._expected[partition] = Expected()

    def _put_aside(self):
        log, expected = self._pick()
        kept = self._required(expected) if log.partition != COMPACTED else {}
        expected.acknowledged = expected.deleted_to = 0
        self._set_aside[self._owner.directory.set_log_aside(*log.key, permanent_folder("unknown", self._count))] = kept
        self._create_again(log.partition)

    def _checkpoint(self):
        self._owner.directory.checkpoint()

    def _store_proof(self):
        self._proof += 1
        self._owner.directory.store_proof(b"%d" % self._proof, syncs=False)

    def _fail(self):
        self._has_failed = True
        self._storage.fail("fdatasync", errno.EIO, path=self._random.choice([".log", ".log", RING]))

    def _fill(self):
        """Let a write to the ring lack space, either at once or when it is in the page cache already."""
        self._was_full = True
        self._storage.fail(self._random.choice(["pwrite", "fdatasync"]), errno.ENOSPC, path=RING)

    def _stop(self):
        self._owner.close()
        if not self._owner.directory.is_offline and self._storage.status(RING) is not None:
            assert {header.salt for header in read_ring(self._storage, RING).headers} == {NO_SALT}
        self._crash()

    # ---- crashes

    def _crash(self):
        """End the process, perhaps harm the ring, and start again. The start may crash too, several times."""
        self._end_process()
        if self._random.random() < 0.15 and self._storage.status(RING) is not None:
            self._harm_ring()
        for _ in range(self._random.choice([0, 0, 1, 3])):
            self._storage.changes_left = self._random.randrange(45)
            with contextlib.suppress(PowerFailureError):
                self._start()
            self._end_process()
        self._open()

    def _end_process(self):
        self._storage.changes_left = -1
        if self._random.random() < 0.75:
            self._storage.crash(self._random)
        else:
            self._storage.kill()

    def _harm_ring(self):
        frames = needed_frames(self._storage)[:-1]
        if frames and self._random.random() < 0.7:
            frame = self._random.choice([one for one in frames if one.last_void == one.sequence] or frames)
            entries = [entry for some in read_ring(self._storage, RING).entries.values() for entry in some]
            harmed = decode_entries(
                bytes(self._storage.file(RING).durable[frame.position :][: FRAME_HEAD_BYTES + frame.body_bytes])
            )
            flip_bit(self._storage, frame.position + self._random.randrange(FRAME_HEAD_BYTES + frame.body_bytes))
            self._spared = {
                (entry.key[1], batch.base_offset)
                for entry in entries
                if entry not in harmed
                for batch in iterate_batches(entry.content)
            }
        else:
            self._storage.unlink(RING)
            self._storage.fsync_directory("data")
        self._is_ring_harmed = True

    def _start(self):
        storage = self._storage
        self._kernels = [Kernel(storage), Kernel(storage)] if self._random.random() < 0.5 else []
        queue, write_queue = self._kernels or (None, None)
        size_bytes = self._random.choice([0, 64 << 10, 64 << 10, 64 << 10, 64 << 10, 128 << 10, 128 << 10])
        self._owner = owner_with_ring(
            storage, size_bytes=size_bytes, write_queue=write_queue, random=self._random, queue=queue,
            owner_class=LateOwner,
        )  # fmt: skip
        self._owner.directory.open(lambda *_: PLAIN)
        self._owner.truncate_torn_logs()

    def _open(self):
        self._start()
        directory = self._owner.directory
        self.seen["replayed"] += directory.redo.replayed.size_bytes > 0
        assert self._needed_proof <= int(directory.open_proof() or 0), "a record is older than its proof (S22)"
        for partition, expected in enumerate(self._expected):
            self._check(directory.logs.get((TOPIC_ID, partition)), expected, partition)
        for folder, kept in self._set_aside.items():
            assert kept.items() <= self._records_in(folder).items(), "a record that was set aside is lost (S21)"
        for run in list_runs(self._storage, "data"):
            delete_run(self._storage, run)
        self._spared = set()
        self._is_ring_harmed = self._has_failed = self._was_full = False
        directory.store_proof(b"%d" % self._proof, syncs=True)
        self._append()
        self._settle()
        self._tick()
        self._settle()

    def _records_in(self, folder):
        batches = (found.batch for found in iterate_folder(self._storage, folder) if found.batch is not None)
        return {record.offset: (record.key, record.value) for batch in batches for record in batch.records()}

    @staticmethod
    def _required(expected):
        return {at: record for at, record in expected.allowed.items() if expected.start <= at < expected.acknowledged}

    def _check(self, log, expected, partition):
        found = {} if log is None else self._records_in(log.folder)
        assert found.items() <= expected.allowed.items() | expected.half_removed.items(), (
            "a removed record has come back (S27)"
        )
        assert log is None or log.log_start_offset >= expected.deleted_to, "a deletion was undone (S28)"
        is_damaged = log is not None and log.damaged_from is not None
        assert not is_damaged or self._is_ring_harmed or self._has_failed, "a mere crash has damaged a log (S18)"
        newest = {key: at for at, (key, _) in sorted(found.items())} if partition == COMPACTED else {}
        lost = [at for at, (key, _) in self._required(expected).items() if at not in found and at > newest.get(key, -1)]
        assert not lost or (is_damaged and self._is_ring_harmed), f"the acknowledged offsets {lost} are lost (S26)"
        runs = [run for run in list_runs(self._storage, "data") if run.name.partition == partition]
        assert not runs or log is None or is_damaged, "a log that lacks records counts as complete (S27)"
        kept = {at for run in runs for at in self._records_in(run.folder)}
        assert not [at for at in lost if (partition, at) in self._spared and at not in kept], (
            "intact entries are gone (S27)"
        )
        if log is None or is_damaged:
            self.seen["damaged"] += is_damaged
            self._owner.directory.delete_log(TOPIC_ID, partition)
            self._create_again(partition)
        else:
            known = expected.half_removed | expected.allowed | found
            expected.allowed = {at: record for at, record in known.items() if at < log.log_end_offset}
            expected.half_removed = {at: record for at, record in known.items() if at >= log.log_end_offset}
            self._log(partition)
