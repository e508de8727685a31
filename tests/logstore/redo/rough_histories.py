"""Histories in which the node goes on after a refusal, and more features meet the redo log.

Descriptors run out, segments are shortened, logs start again, flush settings change, and a log's owner appends from
within the callback `on_durable`.
"""

import errno
from dataclasses import replace
from functools import partial

from logstore.shortening import Shortening, find_shortening_point
from tests.logstore.redo.histories import CONFIGS, Expected, History
from wire.errors import RefusedError


class RoughHistory(History):
    def __init__(self, seed):
        self._relaxed = set()
        """The logs whose flush settings have been relaxed. They promise only their safe point."""
        self._echoes = 0
        super().__init__(seed)

    def _steps(self):
        steps = super()._steps() | {self._exhaust: 3, self._relax: 1, self._echo: 2, self._fill: 3, self._tick: 15}
        survivable = {self._append: steps.pop(self._append), self._truncate: 3, self._compact: 3, self._trim: 1}
        survivable |= {self._shorten: 2, self._roll: 1, self._start_again: 0.5}
        return steps | {partial(self._survive, step): weight for step, weight in survivable.items()}

    def _survive(self, step):
        try:
            step()
        except RefusedError:
            assert self._has_failed or self._was_full
            self.seen["refused"] += 1

    def _log(self, partition):
        known = next((log for log in self._owner.directory.logs.values() if log.partition == partition), None)
        config = known.config if known in self._relaxed else CONFIGS[partition]
        log = super()._log(partition)
        log.config = config
        return log

    def _promised_end_offset(self, log):
        return min(log.durable_end_offset, log.safe_point.offset) if log in self._relaxed else log.durable_end_offset

    def _on_durable(self, log, expected):
        super()._on_durable(log, expected)
        if self._echoes:
            self._echoes -= 1
            self._survive(self._append)

    def _settle(self):
        self._storage.forget_faults(errno.EMFILE)
        self._echoes = 0
        for _ in range(2):  # a sync that has lacked descriptors is repeated at the next tick
            self._end_all_io()
            self._owner.flusher.tick(0)
        super()._settle()

    def _end_process(self):
        self._echoes = 0
        super()._end_process()

    def _stop(self):
        self._echoes = 0
        super()._stop()

    def _delete(self):
        self._echoes = 0  # an append meanwhile would create the new log before the history expects it
        super()._delete()

    def _put_aside(self):
        for log in self._owner.directory.logs.values():
            log.disk.storage._find(log.folder).sync()  # a real journal commits earlier renames with the folder's move
        super()._put_aside()

    def _echo(self):
        self._echoes = 3

    def _exhaust(self):
        self._was_full = True
        operation, times = self._random.choice(["open", "open", "fsync_directory"]), self._random.choice([1, 2, 5])
        self._storage.fail(operation, errno.EMFILE, times=times, after=self._random.randrange(3))

    def _relax(self):
        """Switch a log between strict and relaxed flush settings, as the reconciler does."""
        log, _ = self._pick()
        self._relaxed.add(log)
        log.config = replace(log.config, flush_messages=4 if log.config.flush_messages <= 1 else 1)
        if log.config.flush_messages <= 1 and log.synced_end_offset < log.log_end_offset:
            log.sync_again()

    def _roll(self):
        log, _ = self._pick()
        if log.size_bytes:
            log.roll()

    def _shorten(self):
        log, expected = self._pick()
        self._commit(log, expected)
        offset = max(log.log_start_offset, log.high_watermark - 2)
        expected.start = max(expected.start, offset)
        log.delete_records_before(offset)
        if (point := find_shortening_point(log, 0)) is not None:
            shortening = Shortening(log, point)
            while shortening.prepare() or shortening.copy():
                pass
            self.seen["shortened"] += shortening.replace()

    def _start_again(self):
        """Empty a log, which then uses the name of its first segment again."""
        log, expected = self._pick()
        expected.acknowledged = expected.committed = expected.deleted_to = 0
        log.truncate_fully_and_start_at(log.segments[0].base_offset if log.size_bytes else log.log_start_offset)
        self._expected[log.partition] = Expected()
        self._log(log.partition)
